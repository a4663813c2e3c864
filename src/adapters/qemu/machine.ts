/** One QEMU process, started or adopted, and the daemon's ends of its channels. */
import { closeSync, openSync, writeFileSync } from 'node:fs';
import { Socket } from 'node:net';
import { basename } from 'node:path';

import { bounds } from '../../lib/bounds.js';
import { FalconError } from '../../lib/errors.js';
import { withoutReadAhead } from '../../lib/processes.js';
import { SideJob } from '../../lib/side-job.js';
import type { FileState } from '../../ports/disk-notes.js';
import type { GuestMark } from '../../ports/guest.js';
import { nodeFile } from '../../state/node-files.js';
import { loadNative } from '../addon/native.js';
import { CoreDump, openCore } from './core-dump.js';
import { type GuestChannel, listenToGuest } from './guest-channel.js';
import { keepLog } from './guest-log.js';
import { recordIntents } from './intent-files.js';
import {
  forgetPausedFiles,
  type GuestNote,
  type KeptFds,
  type Orphan,
  readPausedFiles,
  writeNote,
} from './orphan.js';
import { QemuConsole } from './qemu-console.js';
import { isLimited } from './qemu-devices.js';
import { handledEvents } from './qemu-events.js';
import {
  firstIntentsFd,
  keptDescriptors,
  keptFd,
  type QemuOptions,
  type QemuProcess,
  spawnQemu,
  watchOrphan,
} from './qemu-process.js';
import { qemuVersionOf } from './qemu-version.js';
import { QmpClient } from './qmp.js';
import { ramDescriptor } from './ram-file.js';
import { SharedFile } from './shared-file.js';

export interface MachineListener {
  onEvent(machine: Machine, name: string, data: unknown): void;
  onReady(machine: Machine): void;
  isPaused(): boolean;
}

export function qemuLogOf({ directory }: Pick<QemuOptions, 'directory'>): string {
  return nodeFile(directory, 'qemuLog');
}

export class Machine {
  readonly process: QemuProcess;
  readonly ramPath: string;
  readonly qmp: QmpClient;
  readonly console: QemuConsole;
  readonly readiness: GuestChannel;
  readonly core: CoreDump;
  /** Pages that were written, and the state of the devices. */
  readonly dirty: SharedFile;
  readonly state: SharedFile;
  /** The guest must not run before, unless its disks have no history. */
  readonly recordsIntents: Promise<void> = Promise.resolve();
  /** It pauses when this daemon is gone. */
  outlivesDaemon: boolean;
  private readonly fds: KeptFds;
  private readonly monitor: Socket;
  private readonly logSockets: readonly Socket[];
  private current: GuestNote;
  /** A migration may move the guest elsewhere. */
  mayMigrate: boolean;

  /** Errors: those of the file system, VM_LINK, GUEST_MEMORY, QEMU_FAILED. */
  static start(options: QemuOptions, ramPath: string, more: readonly string[], to: MachineListener): Machine {
    const { directory, user, disks, survival } = options;
    const opened: number[] = [];
    const own = (fd: number): number => opened[opened.push(fd) - 1]!;
    const shared = (): number => own(SharedFile.create(user).fd);
    try {
      const [dirty, state, screen] = [shared(), shared(), shared()];
      const [core, note] = [own(openCore(directory, user)), own(loadNative().makeAnonymousFile('note'))];
      const flows = survival?.flowRecord ?? note;
      const first: GuestNote = {
        format: 1,
        identity: survival?.identity ?? '',
        ramName: basename(ramPath),
        diskBytes: disks.map(({ bytes }) => bytes),
        limited: [...disks.keys()].filter((at) => isLimited(disks[at]!)),
        devices: {
          drives: (options.hardware?.cdroms ?? []).map(({ name, image }) => ({ name, image })),
          rescue: options.rescue ?? null,
          unplugged: [],
        },
        // A package upgrade replaces the binary under a running daemon.
        qemuVersion: qemuVersionOf(options.binary),
        mark: null,
      };
      writeNote(note, first);
      writeFileSync(qemuLogOf(options), '', { mode: 0o600 });
      const files = { dirty, state, screen, core, note, flows, ram: ramDescriptor(ramPath) };
      const logs = openLogs(options, own);
      const spawned = spawnQemu(options, files, more);
      return new Machine(options, { ...spawned, ramPath, logs, note: first, isAdopted: false }, to);
    } catch (error) {
      for (const fd of opened) closeSync(fd);
      throw error;
    }
  }

  /** Errors: those of the file system. */
  static adopt(
    options: QemuOptions,
    { qemu, fds, note, refusals }: Orphan,
    ramPath: string,
    to: MachineListener,
  ): Machine {
    for (const why of refusals) options.warn(`VM_LINK: ${why}; the guest is adopted without it`);
    const parts = { fds, note, ramPath, logs: openLogs(options, (fd) => fd), isAdopted: true };
    return new Machine(options, { ...parts, process: watchOrphan(qemu, options) }, to);
  }

  private constructor(options: QemuOptions, parts: MachineParts, to: MachineListener) {
    const { fds, logs } = parts;
    const { warn } = options;
    this.process = parts.process;
    this.ramPath = parts.ramPath;
    this.outlivesDaemon = parts.isAdopted;
    this.fds = fds;
    const { migratingMark, ...note } = parts.note;
    this.mayMigrate = migratingMark !== undefined;
    this.current = { ...note, mark: migratingMark ?? note.mark };
    this.core = new CoreDump(options.directory);
    this.dirty = new SharedFile(fds.dirty);
    this.state = new SharedFile(fds.state);
    this.monitor = socketOf(fds.monitor);
    this.qmp = new QmpClient(this.monitor, {
      // A timeout would cost the guest, which may be the last. The engine's watchdog decides that.
      requestMs: Infinity,
      events: handledEvents,
      inherited: parts.isAdopted,
      onEvent: (name, data) => to.onEvent(this, name, data),
    });
    if (parts.hasIntents === true && options.intents !== undefined) {
      const nodes = options.disks.map(({ name }) => name);
      this.recordsIntents = recordIntents(this.qmp, nodes, firstIntentsFd(options), options.intents);
      // A QEMU that fails so early is reported by its end.
      this.recordsIntents.catch(() => undefined);
    }
    this.console = new QemuConsole({
      qmp: this.qmp,
      vncSocket: options.hardware?.display === 'vga' ? (options.vncSocket ?? null) : null,
      screen: new SharedFile(fds.screen),
      screenFd: keptFd('screen'),
      isPaused: () => to.isPaused(),
    });
    this.readiness = listenToGuest(
      socketOf(fds.ready),
      options.ready === 'agent',
      () => to.onReady(this),
      warn,
    );
    const [log, serial] = [socketOf(fds.log), socketOf(fds.console)];
    this.logSockets = [log, serial];
    keepLog(new SideJob('QEMU log', warn), [log], logs.qemu);
    keepLog(new SideJob('serial console', warn), [serial], logs.console, (chunk) =>
      this.console.receive(chunk),
    );
  }

  get note(): GuestNote {
    return this.current;
  }

  /** For the next daemon. */
  record(
    change: Partial<
      Pick<GuestNote, 'identity' | 'diskBytes' | 'limited' | 'devices'> & { mark: GuestMark | null }
    >,
  ): void {
    this.current = { ...this.current, ...change };
    const { current, mayMigrate } = this;
    writeNote(this.fds.note, mayMigrate ? { ...current, mark: null, migratingMark: current.mark } : current);
  }

  /** Runs a command that takes a descriptor. Only one may run at a time. Errors: QMP_FAILED, VM_LINK. */
  async executeWith(fd: number, command: string, args: Readonly<Record<string, unknown>>): Promise<unknown> {
    await this.qmp.execute('query-status');
    // The descriptor comes with a space, which must not land inside another command.
    if (!this.monitor.writable || this.monitor.writableLength > 0)
      throw new FalconError('QMP_FAILED', `${command}: the monitor is busy`);
    loadNative().sendDescriptor(this.fds.monitor, fd);
    return this.qmp.execute(command, args);
  }

  get pausedFiles(): FileState[] | null {
    return readPausedFiles(this.fds.note);
  }

  forgetPausedFiles(): void {
    forgetPausedFiles(this.fds.note);
  }

  async allowMigration(enable: boolean): Promise<void> {
    this.mayMigrate ||= enable;
    this.record({});
    await this.qmp.execute('falcon-allow-migration', { enable });
    this.mayMigrate = enable;
    this.record({});
  }

  /** Errors: QMP_FAILED. */
  async outliveDaemon(cards: number): Promise<void> {
    await this.qmp.execute('falcon-keep-descriptors', keptDescriptors(cards));
    this.outlivesDaemon = true;
  }

  async end(): Promise<void> {
    const timer = setTimeout(() => this.process.kill('SIGKILL'), bounds.guestStopMs);
    this.process.kill('SIGTERM');
    await this.process.ended;
    clearTimeout(timer);
  }

  /** Once it has ended. Its memory stays, and its logs are read to their ends. */
  close(): void {
    this.core.close();
    this.closeChannels();
  }

  /** Leaves it running. QEMU has its own copy of every descriptor. */
  disconnect(): void {
    this.process.forget();
    for (const socket of this.logSockets) socket.destroy();
    this.closeChannels();
  }

  private closeChannels(): void {
    const { note, dirty, state, core, screen } = this.fds;
    this.qmp.close();
    this.readiness.close();
    for (const fd of [note, dirty, state, core, screen]) closeSync(fd);
  }
}

interface MachineParts {
  readonly process: QemuProcess;
  readonly fds: KeptFds;
  readonly note: GuestNote;
  readonly ramPath: string;
  readonly logs: { readonly qemu: number; readonly console: number };
  readonly isAdopted: boolean;
  /** Of a new QEMU. */
  readonly hasIntents?: boolean;
}

function openLogs(options: QemuOptions, own: (fd: number) => number): MachineParts['logs'] {
  const open = (path: string): number => own(openSync(path, 'a', 0o600));
  return { qemu: open(qemuLogOf(options)), console: open(nodeFile(options.directory, 'consoleLog')) };
}

/** It is closed, and never shut down: QEMU holds the same socket for the next daemon. */
function socketOf(fd: number): Socket {
  return withoutReadAhead(() => new Socket({ fd, readable: true, writable: true }));
}
