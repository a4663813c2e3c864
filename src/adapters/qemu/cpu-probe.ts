/** Asks QEMU which vCPUs this host can provide. Each probe creates a small paused machine that runs no guest code. */
import { spawn } from 'node:child_process';
import type { Duplex } from 'node:stream';

import { bounds } from '../../lib/bounds.js';
import { type CpuOffer, modelName } from '../../lib/cpu-models.js';
import type { CpuReport, CpuSpec } from '../../lib/cpu.js';
import { asFalconError, FalconError, messageOf } from '../../lib/errors.js';
import { keepTail } from '../../lib/processes.js';
import { optionsOf } from './domain-arguments.js';
import { binaryOf } from './guest-files.js';
import { firmwareArguments, machineType, modelOf, sandbox } from './qemu-arguments.js';
import { QmpClient } from './qmp.js';

type Monitor = Pick<QmpClient, 'execute'>;

interface Probe {
  readonly binary: string;
  readonly accelerator: CpuSpec['accelerator'];
  /** The argument of -cpu. */
  readonly cpu: string;
}

/** Tries a VM's own model. Whatever goes wrong is in the report. */
export async function probeCpu(spec: CpuSpec): Promise<CpuReport> {
  const { accelerator } = spec;
  const cpu = `${modelOf(spec)}${optionsOf(spec.domain?.cpu ?? {})}`;
  const name = modelName(cpu);
  try {
    const probe = { binary: binaryOf(spec, false), accelerator, cpu };
    const { vendor, wanted, missing, tscKhz } = await withMachine(probe, async (monitor) => ({
      vendor: String(await vcpuProperty(monitor, 'vendor')),
      wanted: await featuresOf(monitor, name),
      missing: (await vcpuProperty(monitor, 'unavailable-features')) as readonly string[],
      tscKhz: await tscKhzOf(monitor),
    }));
    // An emulated guest starts without them: see processorArguments.
    if (accelerator === 'kvm' && missing.length > 0) {
      const names = new Set(missing.map((feature) => feature || 'an unnamed feature'));
      return { problem: `cannot run CPU model ${name}: it lacks ${[...names].join(', ')}` };
    }
    const features = wanted.filter((feature) => !missing.includes(feature));
    return { vendor, features, tscKhz, tscScaling: tscKhz > 0 && (await scalesTsc(probe, tscKhz)) };
  } catch (error) {
    const why = asFalconError(error).detail.slice(0, bounds.cpuModelMaxChars);
    return { problem: `cannot run CPU model ${name}: ${why}` };
  }
}

/** What KVM supports here. Errors: QEMU_FAILED. */
export function probeOffer(qemu: string | null): Promise<CpuOffer> {
  const probe = { binary: binaryOf({ qemu }, false), accelerator: 'kvm', cpu: 'qemu64' } as const;
  return withMachine(probe, async (monitor) => {
    const definitions = (await monitor.execute('query-cpu-definitions')) as readonly {
      readonly name: string;
      readonly 'unavailable-features'?: readonly string[];
    }[];
    const usable = definitions.filter((model) => model['unavailable-features']?.length === 0);
    return { models: usable.map(({ name }) => name), features: await featuresOf(monitor, 'host') };
  });
}

export async function tscKhzOf(monitor: Monitor): Promise<number> {
  return Math.round(Number(await vcpuProperty(monitor, 'tsc-frequency')) / 1000);
}

async function vcpuProperty(monitor: Monitor, property: string): Promise<unknown> {
  const [first] = (await monitor.execute('query-cpus-fast')) as readonly { readonly 'qom-path': string }[];
  return monitor.execute('qom-get', { path: first?.['qom-path'], property });
}

/** QEMU applies the features of -cpu to the expansion too. VMX has a hundred sub-features, for which a hello has no room. */
async function featuresOf(monitor: Monitor, name: string): Promise<string[]> {
  const answer = await monitor.execute('query-cpu-model-expansion', { type: 'static', model: { name } });
  const { props } = (answer as { readonly model: { readonly props: Record<string, unknown> } }).model;
  return Object.keys(props)
    .filter((feature) => props[feature] === true && !feature.startsWith('vmx-'))
    .sort();
}

/** QMP does not report it, but without it QEMU refuses to create a vCPU at another frequency. */
async function scalesTsc(probe: Probe, tscKhz: number): Promise<boolean> {
  const cpu = `${probe.cpu},tsc-frequency=${Math.round(tscKhz / 2) * 1000}`;
  try {
    await withMachine({ ...probe, cpu }, tscKhzOf);
    return true;
  } catch (error) {
    if (messageOf(error).includes('TSC scaling unavailable')) return false;
    throw error;
  }
}

/** Errors: QEMU_FAILED, with what QEMU has printed. */
async function withMachine<Answer>(
  { binary, accelerator, cpu }: Probe,
  ask: (monitor: Monitor) => Promise<Answer>,
): Promise<Answer> {
  const words = [
    ...['--no-new-privs', '--pdeathsig', 'KILL', '--', binary, ...firmwareArguments(binary)],
    ...['-sandbox', sandbox, '-nodefaults', '-no-user-config', '-display', 'none', '-S', '-m', '16M'],
    ...['-machine', `${machineType},usb=off`, '-accel', accelerator, '-cpu', `${cpu},check=off`],
    ...['-chardev', 'socket,id=monitor,fd=3', '-mon', 'chardev=monitor,mode=control'],
  ];
  const child = spawn('setpriv', words, { stdio: ['ignore', 'ignore', 'pipe', 'pipe'] });
  const printed = keepTail(child.stderr!);
  const ended = new Promise<string>((resolve) => {
    child.once('error', (error) => resolve(messageOf(error)));
    child.once('close', () => resolve(printed()));
  });
  const limits = { greetingMs: bounds.cpuProbeMs, requestMs: bounds.cpuProbeMs };
  const monitor = new QmpClient(child.stdio[3] as Duplex, limits);
  const [outcome] = await Promise.allSettled([ask(monitor)]);
  monitor.close();
  child.kill('SIGKILL');
  const lines = (await ended).trim().split('\n');
  if (outcome.status === 'fulfilled') return outcome.value;
  const why = lines.map((line) => line.replace(/^qemu\S*: /, '')).join('; ');
  throw new FalconError('QEMU_FAILED', why || messageOf(outcome.reason), { cause: outcome.reason });
}
