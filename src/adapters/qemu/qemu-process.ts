/** Starts the QEMU process of a guest, with the descriptors that it inherits. */
import { spawn } from 'node:child_process';
import type { ChildProcess } from 'node:child_process';
import { closeSync, openSync, writeFileSync } from 'node:fs';
import { Duplex } from 'node:stream';
import { isTpm } from '../../lib/disks.js';
import { FalconError } from '../../lib/errors.js';
import { withoutReadAhead } from '../../lib/processes.js';
import { SideJob } from '../../lib/side-job.js';
import type { Warn } from '../../lib/side-job.js';
import type { CoreDump } from './core-dump.js';
import { keepLog } from './guest-log.js';
import type { Handover } from './incoming.js';
import { qemuArguments } from './qemu-arguments.js';
import type { QemuMachine } from './qemu-arguments.js';
import { escaped } from './qemu-devices.js';
import type { SharedFiles } from './shared-file.js';
import { spawnSwtpm, swtpmControlFd } from './swtpm.js';

export interface QemuOptions extends Omit<QemuMachine, 'netdevs' | 'ramPath' | 'console'> {
  /** Of its network cards, in their order. */
  readonly tapFds: readonly number[];
  /** Virtio NICs offer checksum and TCP segmentation offloads. */
  readonly offloads?: boolean;
  /** A guest that is not asked counts as started so long after its start. */
  readonly readyAfterMs: number;
  readonly vmSocket: string;
  readonly readyTimeoutMs: number;
  /** The logs of QEMU and of the guest's console go here. */
  readonly directory: string;
  /** On a memory file system: the guest's memory is a file here, whose name begins with `ramName`. */
  readonly ramDirectory: string;
  readonly ramName: string;
  /** As `user`, for the swtpm of a VM with a TPM. */
  readonly tpmUser?: number | null;
  /** As in `nodePaths`. */
  readonly handover?: Handover;
  /** Awaited before each start of QEMU. */
  readonly prepareFiles?: () => Promise<void>;
  /** Gets the failures of the side jobs that read from the guest. */
  readonly warn: Warn;
}

/** What the descriptors of the child are. */
export const childFd = { console: 3, monitor: 4, dirty: 5, state: 6, core: 7, screen: 8, taps: 9 } as const;

export interface QemuFiles {
  readonly ramPath: string;
  readonly shared: SharedFiles;
  readonly core: CoreDump;
  readonly logPath: string;
}

export function spawnQemu(
  options: QemuOptions,
  { ramPath, shared, core, logPath }: QemuFiles,
  more: readonly string[],
): ChildProcess {
  const args = qemuArguments({
    ...options,
    ramPath,
    tpmFd: childFd.taps + options.tapFds.length,
    netdevs: options.tapFds.map((_fd, card) => {
      const socket = card === 0 ? options.vmSocket : `${options.vmSocket}.${card}`;
      const { offloads = false, hardware } = options;
      const offloaded = offloads && hardware?.nicModels[card] !== 'e1000e';
      return `fd=${childFd.taps + card},falcon=${escaped(socket)}${offloaded ? ',falcon-offloads=on' : ''}`;
    }),
    console: `socket,fd=${childFd.console}`,
  });
  const monitor = ['-chardev', `socket,id=monitor,fd=${childFd.monitor}`];
  const control = ['-mon', 'chardev=monitor,mode=control'];
  const command = [options.binary, ...args, ...monitor, ...control, ...more];
  writeFileSync(logPath, '', { mode: 0o600 });
  const log = openSync(logPath, 'a', 0o600);
  let swtpm: ChildProcess | null = null;
  try {
    if (options.disks.some(isTpm)) swtpm = spawnSwtpm(options.tpmUser ?? null);
    const child = withoutReadAhead(() =>
      spawn('setpriv', ['--no-new-privs', '--', ...command], {
        stdio: [
          'ignore',
          'pipe',
          'pipe',
          'pipe',
          'pipe',
          shared.dirty.fd,
          shared.state.fd,
          core.fd,
          shared.screen.fd,
          ...options.tapFds,
          ...(swtpm === null ? [] : [streamOf(swtpm, swtpmControlFd)]),
        ],
        // Signals to the daemon's process group are for the daemon: SIGHUP, which opens its log anew, would end QEMU.
        detached: true,
      }),
    );
    if (swtpm !== null) endTogether(child, swtpm);
    const messages = [
      streamOf(child, 1),
      streamOf(child, 2),
      ...(swtpm === null ? [] : [streamOf(swtpm, 2)]),
    ];
    keepLog(new SideJob('QEMU log', options.warn), messages, log);
    return child;
  } catch (error) {
    swtpm?.kill('SIGKILL');
    closeSync(log);
    throw error;
  }
}

/** A guest whose TPM is gone can be neither saved nor loaded, so it must not count as a replica. */
function endTogether(qemu: ChildProcess, swtpm: ChildProcess): void {
  streamOf(swtpm, swtpmControlFd).destroy();
  for (const event of ['exit', 'error']) {
    swtpm.once(event, () => qemu.kill('SIGTERM'));
    qemu.once(event, () => swtpm.kill('SIGKILL'));
  }
}

export function streamOf(child: ChildProcess, fd: number): Duplex {
  const stream = child.stdio[fd];
  if (!(stream instanceof Duplex))
    throw new FalconError('INTERNAL', `descriptor ${fd} is no pair of sockets`);
  return stream;
}
