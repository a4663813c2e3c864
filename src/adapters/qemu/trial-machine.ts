/** Starts a VM's QEMU paused, with the arguments of a real start but empty disks and no network. No guest code runs. */
import { spawnSync } from 'node:child_process';
import { accessSync, constants, mkdtempDisposableSync, truncateSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import { bounds } from '../../lib/bounds.js';
import { type DiskPlace, isTpm, mebibyte } from '../../lib/disks.js';
import { FalconError } from '../../lib/errors.js';
import { whyItEnded } from './accelerator.js';
import { launchCommand, qemuAccess, whyUnconfined } from './confinement.js';
import { oneEmulated, qemuArguments, type QemuMachine } from './qemu-arguments.js';

export type TrialMachine = Omit<
  QemuMachine,
  'netdevs' | 'ramPath' | 'console' | 'readySocket' | 'qmpSocket' | 'user' | 'accelerator' | 'cpuModel'
>;

/** Enough for any initrd. It is never touched. */
const memoryMaxMiB = 4096;

const requests = ['qmp_capabilities', 'query-falcon', 'quit'].map((execute) => JSON.stringify({ execute }));

/** The CPU model is not tried, since `probeCpu` does that. Errors: QEMU_FAILED, those of the file system. */
export function tryMachine(machine: TrialMachine): void {
  using folder = mkdtempDisposableSync(join(tmpdir(), 'falcon-trial-'));
  const { binary } = machine;
  accessSync(binary, constants.X_OK);
  const trial = withoutHost(machine, folder.path);
  const access = whyUnconfined(binary) === null ? qemuAccess({ ...trial, sockets: [], reopened: [] }) : null;
  const command = [binary, '-S', ...qemuArguments(trial).map(unconnected)];
  const { status, stdout, stderr, error } = spawnSync(...launchCommand(command, access), {
    input: `${requests.join('\n')}\n`,
    encoding: 'utf8',
    timeout: bounds.cpuProbeMs,
  });
  if (error !== undefined && status === null) throw new FalconError('QEMU_FAILED', error.message);
  if (status !== 0) throw new FalconError('QEMU_FAILED', `${binary}: ${whyItEnded(stderr)}`);
  if (!stdout.includes('"QMP"') || stdout.includes('CommandNotFound'))
    throw new FalconError('QEMU_FAILED', `${binary} is not Falcon's QEMU`);
}

function withoutHost(machine: TrialMachine, folder: string): QemuMachine {
  const { disks, hardware, domain, cpus, memoryMiB } = machine;
  const empty = (disk: DiskPlace): DiskPlace => {
    const path = join(folder, `${disk.name}.raw`);
    writeFileSync(path, '', { mode: 0o600 });
    truncateSync(path, mebibyte);
    return { ...disk, path, bytes: mebibyte };
  };
  return {
    ...machine,
    ...{ ...oneEmulated, cpus, memoryMiB: Math.min(memoryMiB, memoryMaxMiB) },
    ...{ netdevs: [], ramPath: null, console: 'null', readySocket: '', qmpSocket: '', user: null },
    disks: disks.filter((disk) => !isTpm(disk)).map(empty),
    hardware: hardware && { ...hardware, cdroms: hardware.cdroms.map((one) => ({ ...one, image: null })) },
    domain: domain && {
      ...domain,
      cpu: {},
      devices: domain.devices.filter(({ driver }) => !String(driver).startsWith('tpm-')),
    },
  };
}

/** Replaces the back ends that need a daemon. */
function unconnected(word: string, at: number, words: readonly string[]): string {
  const option = words[at - 1];
  if (option === '-qmp') return 'stdio';
  if (option === '-netdev') return word.replace(/^tap,(id=\w+).*/s, 'hubport,$1,hubid=0');
  return option === '-chardev' ? word.replace(/^socket,id=ready,.*/s, 'null,id=ready') : word;
}
