/** The part of cpu.test.ts that needs KVM. It prints its results as one line of JSON. */
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import { join } from 'node:path';

import { whyUnconfined } from '../../src/adapters/qemu/confinement.js';
import { probeCpu } from '../../src/adapters/qemu/cpu-probe.js';
import { KvmGuest } from '../../src/adapters/qemu/kvm-guest.js';
import { bestOf } from '../../src/operations/create/cpu-choice.js';
import { thisCpuHost } from '../../src/hosts/cpu-host.js';
import { type CpuReport, isVcpu, type Vcpu } from '../../src/lib/cpu.js';

export interface CpuResults {
  readonly best: string;
  readonly vcpu: Vcpu;
  readonly knightsMill: CpuReport;
  readonly tscKhz: { readonly source: number; readonly before: number | null; readonly after: number | null };
}

const qemu = process.env['FALCON_TEST_QEMU']!;
const ignore = (): void => undefined;

/** Firmware alone, without NICs or disks. */
function guestIn(directory: string, cpuModel: string): KvmGuest {
  mkdirSync(directory);
  return new KvmGuest({
    binary: qemu,
    isConfined: whyUnconfined(qemu) === null,
    accelerator: 'kvm',
    cpuModel,
    cpus: 1,
    memoryMiB: 32,
    kernel: null,
    initrd: null,
    append: '',
    disks: [],
    macs: [],
    tapFds: [],
    mtu: 1500,
    address: '10.77.1.10/24',
    ready: 'started',
    readyAfterMs: 0,
    user: null,
    directory,
    ramDirectory: join(directory, 'memory'),
    ramName: 'guest',
    vmSocket: join(directory, 'vm.sock'),
    qmpSocket: join(directory, 'qmp.sock'),
    warn: (text) => process.emitWarning(text),
  });
}

async function loadFromOtherTsc(model: string, sourceKhz: number): Promise<CpuResults['tscKhz']> {
  const directory = mkdtempSync('/dev/shm/falcon-cpu-');
  const source = guestIn(join(directory, 'source'), `${model},tsc-frequency=${sourceKhz * 1000}`);
  const target = guestIn(join(directory, 'target'), model);
  try {
    for (const guest of [source, target]) {
      await guest.start({ onEmpty: ignore, onReady: ignore, onExit: ignore });
      await guest.pause();
    }
    const before = target.loadedTscKhz;
    await source.saveState(join(directory, 'state'));
    await target.loadState(join(directory, 'state'));
    return { source: sourceKhz, before, after: target.loadedTscKhz };
  } finally {
    await Promise.all([source.stop(), target.stop()]);
    rmSync(directory, { recursive: true });
  }
}

const best = await bestOf([thisCpuHost], qemu, { say: (line) => process.stderr.write(`${line}\n`) });
if (best === null) throw new Error('KVM supports no model');
const vcpu = await probeCpu({ accelerator: 'kvm', cpuModel: `${best},-popcnt,tsc-adjust=on`, qemu });
if (!isVcpu(vcpu)) throw new Error(vcpu.problem);
const results: CpuResults = {
  best,
  vcpu,
  knightsMill: await probeCpu({ accelerator: 'kvm', cpuModel: 'KnightsMill', qemu }),
  tscKhz: await loadFromOtherTsc(best, Math.round(vcpu.tscKhz * 1.0002)),
};
process.stdout.write(`${JSON.stringify(results)}\n`);
