/** Starts the QEMU process of a guest with the descriptors that it inherits, or watches one that is adopted. */
import { type ChildProcess, spawn } from 'node:child_process';
import { closeSync, rmSync } from 'node:fs';
import { Duplex } from 'node:stream';

import { bounds } from '../../lib/bounds.js';
import { isTpm } from '../../lib/disks.js';
import { FalconError, messageOf } from '../../lib/errors.js';
import { findSwtpm, swtpmPrefix } from '../../lib/guest-processes.js';
import { onExit } from '../../lib/on-exit.js';
import { hasEnded, type ProcessId, signalProcess } from '../../lib/process-identity.js';
import type { Warn } from '../../lib/side-job.js';
import type { IntentFiles } from '../../ports/disk-notes.js';
import { loadNative } from '../addon/native.js';
import { type Access, launchCommand, qemuAccess } from './confinement.js';
import type { Handover } from './incoming.js';
import { openIntents } from './intent-files.js';
import { type KeptFds, keptNames, type Orphan } from './orphan.js';
import { qemuArguments, type QemuMachine } from './qemu-arguments.js';
import { escaped } from './qemu-devices.js';
import { spawnSwtpm, swtpmControlFd } from './swtpm.js';

/** What a guest needs to outlive this daemon. */
export interface SurvivalOptions {
  /** Where QEMU waits for the next daemon. */
  readonly socket: string;
  /** The data plane's record of flows. */
  readonly flowRecord: number;
  /** As in `GuestNote`. */
  readonly identity: string;
  /** The identities that it would have without its last disk, or without its last NIC. */
  readonly earlier?: readonly { readonly identity: string; readonly device: string }[];
  /** What the last daemon has left. */
  readonly orphan: Orphan | null;
  /** A peer of the last daemon may still write to the orphan's memory. */
  readonly hasLateWriters: boolean;
}

export interface QemuOptions extends Omit<QemuMachine, 'netdevs' | 'ramPath' | 'console' | 'readySocket'> {
  /** One for each NIC, in their order. */
  readonly tapFds: readonly number[];
  /** Virtio NICs offer checksum and TCP segmentation offloads. */
  readonly offloads?: boolean;
  /** A guest that is not asked counts as ready so long after its start. */
  readonly readyAfterMs: number;
  readonly vmSocket: string;
  /** The logs of QEMU and of the guest's console go here. */
  readonly directory: string;
  /** On a memory file system: the guest's memory is a file here, whose name begins with `ramName`. */
  readonly ramDirectory: string;
  readonly ramName: string;
  /** As `user`, for the swtpm of a VM with a TPM. */
  readonly tpmUser?: number | null;
  /** QEMU and swtpm run under Landlock. See `whyUnconfined`. */
  readonly isConfined: boolean;
  /** As in `nodePaths`. */
  readonly handover?: Handover;
  /** Absent: QEMU records none. */
  readonly intents?: IntentFiles | undefined;
  /** Absent: QEMU ends with this process. */
  readonly survival?: SurvivalOptions;
  /**
   * The current cluster record: whether it has the drives' images, and whether this replica's last disk or
   * NIC was added to the running VM. Absent: neither.
   */
  readonly record?: (() => { readonly hasMedia: boolean; readonly isHotPlugged: boolean }) | undefined;
  /** Awaited before each start of QEMU. */
  readonly prepareFiles?: () => Promise<void>;
  /** Gets the failures of the side jobs that read from the guest. */
  readonly warn: Warn;
}

/** What the descriptors of the child are. An adopted one may be the previous release's, so the files keep their numbers. */
export const childFd = { console: 3, monitor: 4, ready: 5, listener: 6, kept: 7 } as const;

export function keptFd(name: keyof KeptFds): number {
  return childFd.kept + keptNames.indexOf(name);
}

const firstTapFd = childFd.kept + keptNames.length;

/** After the taps and swtpm's channel. */
export function firstIntentsFd({ tapFds }: Pick<QemuOptions, 'tapFds'>): number {
  return firstTapFd + tapFds.length + 1;
}

/** The arguments of `falcon-keep-descriptors`. */
export function keptDescriptors(cards: number): { listener: number; fds: number[] } {
  const fds = Array.from({ length: keptNames.length + cards }, (_unused, at) => childFd.kept + at);
  return { listener: childFd.listener, fds };
}

export interface QemuProcess {
  /** null: it could not be started. */
  readonly pid: number | null;
  /** Resolves to why it has ended, which begins with a code. */
  readonly ended: Promise<string>;
  hasLostTpm(): boolean;
  kill(name: NodeJS.Signals): void;
  /** Stops watching it, because the next run of the replica does. `ended` never resolves then. */
  forget(): void;
}

const channels = ['monitor', 'console', 'ready', 'log'] as const;
type Channels = Record<(typeof channels)[number], number>;
export type QemuFiles = Omit<KeptFds, keyof Channels>;

/** Returns the daemon's ends of the channels too. Errors: VM_LINK, QEMU_FAILED. */
export function spawnQemu(
  options: QemuOptions,
  files: QemuFiles,
  more: readonly string[],
): { readonly process: QemuProcess; readonly fds: KeptFds; readonly hasIntents: boolean } {
  const ours: Partial<Channels> = {};
  const theirs: Partial<Channels & { listener: number }> = {};
  const intents = openIntents(options.intents);
  using _ = onExit(() => {
    for (const fd of [...Object.values(theirs), ...intents]) closeSync(fd);
  });
  try {
    for (const name of channels) [ours[name], theirs[name]] = loadNative().socketPair();
    if (options.survival !== undefined) {
      rmSync(options.survival.socket, { force: true });
      theirs.listener = loadNative().listenAt(options.survival.socket);
    }
    const fds = { ...files, ...(ours as Channels) };
    const command = [...commandOf(options), ...more];
    return {
      process: spawnWith(options, command, fds, theirs as Channels, intents),
      fds,
      hasIntents: intents.length > 0,
    };
  } catch (error) {
    for (const fd of Object.values(ours)) closeSync(fd);
    throw error;
  }
}

/** Where the data plane listens for QEMU's connection to the rings of a NIC. */
export function linkSocketOf({ vmSocket }: QemuOptions, card: number): string {
  return card === 0 ? vmSocket : `${vmSocket}.${card}`;
}

export function hasOffloads({ offloads = false, hardware }: QemuOptions, card: number): boolean {
  return offloads && hardware?.nicModels[card] !== 'e1000e';
}

export function commandOf(options: QemuOptions): string[] {
  const args = qemuArguments({
    ...options,
    // Its name may be a link to the daemon's descriptor, which a confined process cannot follow.
    ramPath: `/proc/self/fd/${keptFd('ram')}`,
    tpmFd: firstTapFd + options.tapFds.length,
    netdevs: options.tapFds.map((_fd, card) => {
      const offloads = hasOffloads(options, card) ? ',falcon-offloads=on' : '';
      return `fd=${firstTapFd + card},falcon=${escaped(linkSocketOf(options, card))}${offloads}`;
    }),
    console: `socket,fd=${childFd.console}`,
    readySocket: childFd.ready,
  });
  const monitor = ['-chardev', `socket,id=monitor,fd=${childFd.monitor}`];
  return [options.binary, ...args, ...monitor, '-mon', 'chardev=monitor,mode=control'];
}

/** QEMU may not remove files, so the sockets of the last one are removed for it. */
function prepareAccess(options: QemuOptions): Access {
  const listeners = [options.qmpSocket, options.vncSocket, options.handover?.socket].flatMap(
    (one) => one ?? [],
  );
  for (const path of listeners) rmSync(path, { force: true });
  const sockets = [options.vmSocket, ...listeners];
  return qemuAccess({ ...options, sockets, reopened: [keptFd('ram'), keptFd('core')] });
}

function spawnWith(
  options: QemuOptions,
  command: readonly string[],
  kept: KeptFds,
  { console, monitor, ready, log, listener }: Channels & { readonly listener?: number },
  intents: readonly number[],
): QemuProcess {
  const { disks, tpmUser = null, vmSocket, tapFds, isConfined } = options;
  const [program, words] = launchCommand(command, isConfined ? prepareAccess(options) : null);
  const tpmLog = { fd: log, prefix: swtpmPrefix(vmSocket) };
  const swtpm = disks.some(isTpm) ? spawnSwtpm(tpmUser, tpmLog, isConfined) : null;
  try {
    const child = spawn(program, words, {
      stdio: [
        ...(['ignore', log, log, console, monitor, ready, listener ?? 'ignore'] as const),
        ...keptNames.map((name) => kept[name]),
        ...tapFds,
        swtpm === null ? 'ignore' : controlOf(swtpm),
        ...intents,
      ],
      // Signals to the daemon's process group are for the daemon: SIGHUP, which reopens its log, would end
      // QEMU.
      detached: true,
    });
    if (swtpm !== null) endWith(child, swtpm);
    return watchChild(child, swtpm);
  } catch (error) {
    swtpm?.kill('SIGKILL');
    throw error;
  }
}

function watchChild(child: ChildProcess, swtpm: ChildProcess | null): QemuProcess {
  let report: ((why: string) => void) | null = null;
  child.once('error', (error) => report?.(`QEMU_FAILED ${messageOf(error)}`));
  child.once('exit', (code, by) => report?.(`QEMU_LOST it ended with ${code ?? by ?? 'nothing'}`));
  return {
    pid: child.pid ?? null,
    ended: new Promise<string>((resolve) => (report = resolve)),
    hasLostTpm: () => swtpm !== null && (swtpm.exitCode ?? swtpm.signalCode) !== null,
    kill: (name) => void child.kill(name),
    forget: () => (report = null),
  };
}

function endWith(qemu: ChildProcess, swtpm: ChildProcess): void {
  controlOf(swtpm).destroy();
  // QEMU fails at its start if there is no swtpm.
  swtpm.once('error', () => undefined);
  for (const event of ['exit', 'error']) qemu.once(event, () => swtpm.kill('SIGKILL'));
}

function controlOf(swtpm: ChildProcess): Duplex {
  const stream = swtpm.stdio[swtpmControlFd];
  if (!(stream instanceof Duplex)) throw new FalconError('INTERNAL', 'swtpm has no control channel');
  return stream;
}

/** swtpm ends with QEMU, as its child would. */
export function watchOrphan(qemu: ProcessId, options: QemuOptions): QemuProcess {
  const swtpms = findSwtpm(options);
  let resolve: (why: string) => void = () => undefined;
  const ended = new Promise<string>((settle) => (resolve = settle));
  let timer: NodeJS.Timeout | undefined;
  let everyMs: number = bounds.orphanLookMs;
  let isOver = false;
  let hasLostTpm = false;
  const look = (): void => {
    isOver = hasEnded(qemu);
    if (isOver) {
      for (const swtpm of swtpms) signalProcess(swtpm, 'SIGKILL');
      return resolve('QEMU_LOST it has ended');
    }
    hasLostTpm = options.disks.some(isTpm) && swtpms.every(hasEnded);
    timer = setTimeout(look, everyMs);
  };
  const kill = (name: NodeJS.Signals): void => {
    if (isOver) return;
    signalProcess(qemu, name);
    clearTimeout(timer);
    everyMs = bounds.guestEndLookMs;
    look();
  };
  look();
  return { pid: qemu.pid, ended, kill, hasLostTpm: () => hasLostTpm, forget: () => clearTimeout(timer) };
}
