/** What `init` and `import` have in common: the description of a cluster, and the directory that is made of it. */
import { randomBytes } from 'node:crypto';
import { existsSync, mkdirSync, readdirSync, realpathSync, rmSync } from 'node:fs';
import { basename, dirname, join, resolve } from 'node:path';

import { hasKvm, whyItDoesNotBoot } from '../adapters/accelerator.js';
import { realFileSystem } from '../adapters/file-system.js';
import { kernelFiles } from '../adapters/guest-files.js';
import { createHardState } from '../adapters/hard-state.js';
import { loadCluster, nodePaths, openPlace } from '../api/cluster.js';
import { clusterSizes, fabrics, parseConfig } from '../api/config.js';
import type { ClusterConfig } from '../api/config.js';
import { accelerators, checkCpuModel } from '../api/vm-config.js';
import type { VmConfig } from '../api/vm-config.js';
import { cpuHostAt, thisCpuHost } from '../hosts/cpu-host.js';
import { deliver, handOver, holderThere } from '../hosts/delivery.js';
import { hostedClusters } from '../hosts/unit.js';
import { bounds } from '../lib/bounds.js';
import { isPassthrough } from '../lib/cpu-models.js';
import { asFalconError, errnoOf, FalconError, messageOf } from '../lib/errors.js';
import { writeForced } from '../lib/forced-file.js';
import { requirePrivate } from '../lib/private.js';
import { backupSettings } from '../lib/release-mode.js';
import { chooseCpu } from '../operations/cpu-choice.js';
import type { Options, OptionSpecs, Output } from './command.js';
import type { Found } from './machines.js';
import { parseAddress } from './size.js';

const localPortBase = 7400;

export const clusterOptions = {
  nodes: { type: 'string', choices: clusterSizes.map(String), fallback: '3', help: 'how many replicas' },
  name: {
    type: 'string',
    value: 'NAME',
    fallback: 'falcon',
    help: 'first part of the name of the cluster',
  },
  host: {
    type: 'string',
    multiple: true,
    value: 'HOST[=ADDRESS]',
    help: "a machine of its own for a replica, as ssh takes it (root@h1); once for each. ADDRESS: on the replicas' network",
  },
  bridge: {
    type: 'string',
    value: 'NAME',
    help: "with --host: the hosts' bridge to the VM's network; several with commas for several network cards",
  },
  fabric: {
    type: 'string',
    choices: fabrics,
    help: 'what carries the log between replicas [shm; with --host tcp]',
  },
  durability: {
    type: 'string',
    choices: ['disk', 'memory'],
    fallback: 'disk',
    help: 'what an input must have reached before the guest sees it',
  },
  lan: {
    type: 'string',
    choices: ['flood', 'learn'],
    help: "whether every replica's tap sees the frames for the VM [flood; with --host learn]",
  },
  release: {
    type: 'string',
    value: 'MODE',
    help: 'when answers leave: immediate, compared or synchronised [compared, where there are several guests]',
  },
} as const satisfies OptionSpecs;

export const machineOptions = {
  accelerator: {
    type: 'string',
    choices: ['auto', ...accelerators],
    fallback: 'auto',
    help: 'what runs the guest; auto: KVM if it can do so here, else emulation',
  },
  'cpu-model': {
    type: 'string',
    value: 'MODEL',
    help: 'a QEMU CPU model with optional features, like Haswell-v4,+md-clear [the best that all hosts support]',
  },
  backups: {
    type: 'string',
    choices: backupSettings,
    fallback: 'auto',
    help: 'whether backups execute the input or receive checkpoints; auto: whichever costs less',
  },
  qemu: { type: 'string', value: 'FILE', help: 'the patched QEMU [what cluster/qemu/build made]' },
  unchecked: {
    type: 'boolean',
    help: "also if the address is in use on the hosts' network, or a host's CPU does not fit",
  },
} as const satisfies OptionSpecs;

/** What `machineOptions` say of the VM. Errors: USAGE, CONFIG_INVALID. */
export function describeMachine(options: Options): {
  readonly qemu: string | null;
  readonly accelerator: string;
  readonly cpuModel: string | null;
  readonly panicDevice: true;
  readonly backups: string | null;
} {
  const qemu = options.value('qemu');
  const cpuModel = options.value('cpu-model');
  if (cpuModel !== null && isPassthrough(checkCpuModel(cpuModel, '--cpu-model')))
    throw new FalconError(
      'USAGE',
      `--cpu-model ${cpuModel} differs between hosts: name a model, or omit the option`,
    );
  return {
    qemu: qemu === null ? null : resolve(qemu),
    accelerator: options.value('accelerator') === 'kvm' ? 'kvm' : 'tcg',
    cpuModel,
    panicDevice: true,
    backups: options.value('backups'),
  };
}

/**
 * Makes the directory of a cluster. `fill` puts there what is needed beside the configuration. Errors: CLUSTER_EXISTS, ADDRESS_TAKEN, USAGE, those of the
 * configuration, of chooseCpu and of `fill`; nothing is left then. `importedCpu`: the model that the VM had before.
 */
export async function makeCluster(
  directory: string,
  described: ClusterConfig,
  options: Options,
  output: Output,
  fill: (real: string) => Promise<void> = () => Promise.resolve(),
  importedCpu: string | null = null,
): Promise<void> {
  refuseUsed(directory);
  if (!options.flag('unchecked')) await refuseTaken(described);
  const auto = options.value('accelerator') === 'auto' && options.all('host').length === 0;
  const accelerated = auto ? await withAccelerator(described, output) : described;
  const config = await withCpu(accelerated, importedCpu, options, output);
  await create(directory, config, fill);
  const machines = config.nodes.filter(({ ssh }) => ssh !== null);
  const place = openPlace(directory);
  try {
    await deliver(place, machines);
  } catch (error) {
    for (const name of contentsOf(config)) rmSync(join(directory, name), { recursive: true, force: true });
    throw error;
  }
  await handOver(place, machines);
  output.out(`${config.cluster}: ${config.nodes.length} nodes in ${directory}`);
  if (machines.length > 0)
    output.out(
      `each of ${machines.map(({ name }) => name).join(', ')} has its part in ${join(hostedClusters, config.cluster)}`,
    );
}

function contentsOf({ nodes }: ClusterConfig): string[] {
  return [...nodes.map(({ name }) => name), 'media', 'secret', 'falcon.json'];
}

/** Of the VM. On a network that others use only its owner knows one that is free. Errors: USAGE. */
export function addressOf(options: Options): { readonly address: string; readonly prefix: number } {
  if (options.value('address') === null && options.all('host').length > 0)
    throw new FalconError('USAGE', "--address ADDRESS/BITS is missing: the VM's own, on the hosts' network");
  return parseAddress(options.value('address') ?? '10.77.1.10/24');
}

/** Two VMs with one address would both be lost to their clients. Errors: ADDRESS_TAKEN, HOST_UNREACHABLE. */
async function refuseTaken({ vm, nodes }: ClusterConfig): Promise<void> {
  const { ssh = null, bridges = [] } = nodes[0] ?? {};
  const [bridge] = bridges;
  if (vm.kind !== 'qemu' || ssh === null || bridge === undefined) return;
  const mac = await holderThere(ssh, { bridge, address: vm.address });
  if (mac === null) return;
  throw new FalconError(
    'ADDRESS_TAKEN',
    `${mac} answers for ${vm.address} on ${bridge} of ${ssh}; if that is this VM, end it before falcon up, and say --unchecked now`,
  );
}

async function withCpu(
  config: ClusterConfig,
  imported: string | null,
  options: Options,
  output: Output,
): Promise<ClusterConfig> {
  const { vm, nodes } = config;
  if (vm.kind !== 'qemu') return config;
  const remote = nodes.flatMap(({ ssh }) => (ssh === null ? [] : [cpuHostAt(ssh)]));
  const wish = { ...vm, imported, unchecked: options.flag('unchecked') };
  const cpuModel = await chooseCpu(wish, remote.length > 0 ? remote : [thisCpuHost], output);
  return { ...config, vm: { ...vm, cpuModel } };
}

/** KVM, if this host can run the guest with it. */
async function withAccelerator(config: ClusterConfig, output: Output): Promise<ClusterConfig> {
  const { vm } = config;
  if (vm.kind !== 'qemu' || !hasKvm()) return config;
  output.say('finding out whether KVM can run the guest');
  const trouble = await whyItDoesNotBoot({ ...vm, ...kernelFiles(vm), accelerator: 'kvm', cpuModel: null });
  if (trouble === null) return { ...config, vm: { ...vm, accelerator: 'kvm' } };
  output.say(`the guest will be emulated: ${trouble}`);
  return config;
}

/** `found`: where the replicas are to live, if not here. `manager`: what is special about the manager of a fleet, which has no VM. `guest`: the VM, unless the options say that there is none. Errors: USAGE, CONFIG_INVALID. */
export function describe(
  options: Options,
  found: Found,
  guest: () => object,
  manager: object | null = null,
): ClusterConfig {
  const hosts = options.value('hosts');
  const vm = manager === null ? (options.value('vm') ?? (hosts === 'local' ? 'none' : 'qemu')) : 'none';
  const own = found.machines.length > 0;
  const count = own ? found.machines.length : Number(options.value('nodes'));
  if (vm === 'qemu' && hosts === 'local' && count > 1) {
    throw new FalconError(
      'USAGE',
      '--vm qemu needs --hosts namespaces: on one host the replicas would share a tap',
    );
  }
  const id = randomBytes(4).toString('hex');
  // Checked like a file: an option that makes a wrong configuration is found here.
  return parseConfig({
    version: 1,
    cluster: `${options.value('name')}-${id}`,
    fabric: options.value('fabric') ?? (own ? 'tcp' : 'shm'),
    ...(options.value('fabric') === 'verbs' && { verbs: { followAddress: true } }),
    durability: options.value('durability'),
    // A switch that has learned where the VM is sends what is for it to that host alone.
    lan: options.value('lan') ?? (own ? 'learn' : 'flood'),
    output: { release: options.value('release') ?? (vm === 'qemu' && count > 1 ? 'compared' : 'immediate') },
    nodes: own ? found.machines : Array.from({ length: count }, (_, i) => describeNode(hosts, id, i + 1)),
    vm:
      vm === 'qemu'
        ? own
          ? onMachines(guest(), found.kvm, options, id)
          : guest()
        : { kind: 'none', tap: hosts === 'local' || own ? null : 'vm0' },
    ...manager,
  });
}

/** On a network that others use, too, no two VMs may have the same address, and on a host no two taps the same name. */
function onMachines(guest: object, kvm: boolean, options: Options, id: string): object {
  const { moreCards = [] } = guest as { readonly moreCards?: readonly object[] };
  return {
    mac: ['52', '54', '00', ...(id.slice(0, 6).match(/../g) ?? [])].join(':'),
    ...guest,
    ...(options.value('accelerator') === 'auto' ? { accelerator: kvm ? 'kvm' : 'tcg' } : {}),
    tap: `vm${id}`,
    moreCards: moreCards.map((card, i) => ({ ...card, tap: `vm${id}-${i + 1}` })),
  };
}

function describeNode(hosts: string | null, id: string, number: number): object {
  const name = `h${number}`;
  return hosts === 'local'
    ? { name, address: '127.0.0.1', port: localPortBase + number }
    : { name, address: `10.77.0.${number}`, port: localPortBase, netns: `falcon-${id}-${name}` };
}

function refuseUsed(directory: string): void {
  if (existsSync(join(directory, 'falcon.json'))) throw new FalconError('CLUSTER_EXISTS', directory);
  try {
    if (readdirSync(directory).length > 0) throw new FalconError('USAGE', `${directory} is not empty`);
  } catch (error) {
    if (error instanceof FalconError) throw error;
    if (errnoOf(error) !== 'ENOENT') throw new FalconError('USAGE', messageOf(error), { cause: error });
  }
}

/** The configuration comes last: what has none is no cluster. What a failure leaves is removed. */
async function create(
  directory: string,
  config: ClusterConfig,
  fill: (real: string) => Promise<void>,
): Promise<void> {
  requirePrivate(withoutLinks(directory));
  const made = mkdirOrUsage(directory);
  const real = realpathSync(directory);
  requirePrivate(real);
  try {
    for (const { name } of config.nodes) {
      const paths = nodePaths(real, name);
      mkdirSync(paths.wal, { recursive: true, mode: 0o700 });
      createHardState(realFileSystem, paths.directory, { cluster: config.cluster, node: name });
    }
    await fill(real);
    const text = JSON.stringify({ ...config, vm: withoutPort(config.vm) }, null, 2);
    writeForced(join(real, 'secret'), `${randomBytes(bounds.secretBytes).toString('hex')}\n`, 'wx');
    writeForced(join(real, 'falcon.json'), `${text}\n`, 'wx');
    loadCluster(real);
  } catch (error) {
    for (const name of contentsOf(config)) rmSync(join(real, name), { recursive: true, force: true });
    if (made !== undefined) rmSync(made, { recursive: true, force: true });
    throw asFalconError(error);
  }
}

/** The guest image knows its port, also when another one is configured later. */
function withoutPort(vm: VmConfig): object {
  if (vm.kind === 'qemu' && vm.firmware !== 'kernel') return vm;
  return Object.fromEntries(Object.entries(vm).filter(([key]) => key !== 'port'));
}

/** Without links, also if the directory is still to be made. */
function withoutLinks(directory: string): string {
  const missing: string[] = [];
  let at = resolve(directory);
  for (; !existsSync(at); at = dirname(at)) missing.unshift(basename(at));
  return join(realpathSync(at), ...missing);
}

/** Returns the topmost directory that was made. */
function mkdirOrUsage(directory: string): string | undefined {
  try {
    return mkdirSync(directory, { recursive: true, mode: 0o700 });
  } catch (error) {
    throw new FalconError('USAGE', messageOf(error), { cause: error });
  }
}
