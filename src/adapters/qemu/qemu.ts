/**
 * The guest as a QEMU process: patched QEMU on this replica's rings, with the tap that falcond has opened.
 *
 * QEMU attaches to falcond's socket by itself and ends by itself when that socket ends, so neither outlives the
 * other. The guest says that its service answers through a virtio-serial port that ends in a socket here. Its console
 * and QEMU's monitor are pairs of sockets whose other end QEMU inherits.
 */
import type { ChildProcess } from 'node:child_process';
import { closeSync, existsSync, openSync, statSync } from 'node:fs';
import type { FileHandle } from 'node:fs/promises';
import { join } from 'node:path';

import { bounds } from '../../lib/bounds.js';
import type { DiskPlace } from '../../lib/disks.js';
import { asFalconError, FalconError, messageOf } from '../../lib/errors.js';
import { Serial } from '../../lib/serial.js';
import { SideJob } from '../../lib/side-job.js';
import { monotonicMs, sleep } from '../../lib/time.js';
import type { GuestCallbacks, GuestRunner } from '../../ports/guest.js';
import { growImage, sizeOf } from '../disks/disk-files.js';
import { DiskRetry } from './disk-retry.js';
import { listenToGuest } from './guest-channel.js';
import type { GuestChannel } from './guest-channel.js';
import { keepLog } from './guest-log.js';
import { announceArrival, awaitArrival } from './incoming.js';
import type { Handover } from './incoming.js';
import { CoreDump } from './core-dump.js';
import { QemuConsole } from './qemu-console.js';
import { escaped, isLimited } from './qemu-devices.js';
import { dispatchEvent, handledEvents } from './qemu-events.js';
import { childFd, spawnQemu, streamOf } from './qemu-process.js';
import { qemuVersionOf } from './qemu-version.js';
import type { QemuOptions } from './qemu-process.js';
import { isUnknownCommand, QmpClient } from './qmp.js';
import { handlingOf } from './run-states.js';
import { SharedFiles } from './shared-file.js';
import {
  holdRamFile,
  makeRamFile,
  removeRamFile,
  removeRamFiles,
  renewRamFile,
  reserveRamFile,
} from './ram-file.js';

export type { QemuOptions };

/** One QEMU process, from its start to its end. */
interface Machine {
  readonly child: ChildProcess;
  readonly callbacks: GuestCallbacks;
  readonly qmp: QmpClient;
  readonly ramPath: string;
  readonly shared: SharedFiles;
  readonly core: CoreDump;
  readonly readiness: GuestChannel;
  readonly console: QemuConsole;
  readonly diskRetry: DiskRetry;
  /** Disks whose places are larger. */
  readonly limited: readonly string[];
  readyTimer: NodeJS.Timeout | null;
  /** It may say that it has ended; before, whoever prepares it is told. */
  announced: boolean;
  /** Its QEMU can write the dirty log as runs. */
  dirtyRuns: boolean;
  /** Why it ended before it was announced. */
  ended: string | null;
}

export class QemuGuest implements GuestRunner {
  qemuVersion: string | null;
  reserving = false;
  variables: GuestRunner['variables'];
  private readonly options: QemuOptions;
  private places: readonly DiskPlace[];
  private machine: Machine | null = null;
  /** The start before. */
  private readonly serial = new Serial();
  /** Of the memory of the machine before. */
  private removal: Promise<void> = Promise.resolve();

  constructor(options: QemuOptions) {
    this.options = options;
    this.places = options.disks;
    this.qemuVersion = qemuVersionOf(options.binary);
    for (const path of [options.binary, options.kernel, options.initrd]) {
      if (path !== null && !existsSync(path)) throw new FalconError('QEMU_FAILED', `no ${path}`);
    }
  }

  get pid(): number | null {
    return this.machine?.child.pid ?? null;
  }

  get console(): QemuConsole | null {
    return this.machine?.console ?? null;
  }

  get agent(): GuestChannel['agent'] {
    return this.machine?.readiness.agent ?? null;
  }

  get ramPath(): string | null {
    return this.machine?.ramPath ?? null;
  }

  get ramBytes(): number {
    return this.options.memoryMiB * 1024 * 1024;
  }

  get disks(): readonly DiskPlace[] {
    return this.places;
  }

  /** The guest that runs was started when a disk's place was larger than the disk already: then it cannot be told of another size. */
  canGrow(name: string): boolean {
    return this.machine === null || !this.machine.limited.includes(name);
  }

  async growDisk(name: string, bytes: number): Promise<{ readonly zeroed: boolean }> {
    const places = this.places.map((place) => (place.name === name ? { ...place, bytes } : place));
    const grown = places.find((place) => place.name === name);
    if (grown === undefined) throw new FalconError('DISK_FAILED', `there is no ${name}`);
    growImage(grown);
    if (this.machine !== null) await this.execute('block_resize', { 'node-name': name, size: bytes });
    this.places = places;
    return { zeroed: statSync(grown.path).isFile() };
  }

  private get logPath(): string {
    return join(this.options.directory, 'qemu.log');
  }

  start(callbacks: GuestCallbacks, logDirty = false): Promise<void> {
    return this.serial.run(async () => {
      const { handover } = this.options;
      if (handover !== undefined && existsSync(handover.file))
        return this.receive(handover, callbacks, logDirty);
      const machine = await this.launch(callbacks, logDirty ? ['-S'] : [], reserveRamFile);
      machine.announced = true;
      if (logDirty) {
        await this.dirtyStart();
        await this.execute('cont');
      }
      const { ready, readyTimeoutMs } = this.options;
      if (ready === 'started' || ready === 'port') {
        await machine.qmp.execute('query-status');
        machine.readyTimer = setTimeout(() => callbacks.onReady(), this.options.readyAfterMs);
        return;
      }
      // After a loss of power the guest may have to look through its disks first, however long that takes.
      if (this.disks.length > 0) return;
      machine.readyTimer = setTimeout(() => {
        callbacks.onExit(`GUEST_NOT_READY within ${readyTimeoutMs} ms`);
      }, readyTimeoutMs);
    });
  }

  /** Returns once QEMU waits for the guest. */
  private async receive(handover: Handover, callbacks: GuestCallbacks, logDirty: boolean): Promise<void> {
    const machine = await this.launch(
      callbacks,
      ['-S', '-incoming', `unix:${escaped(handover.socket)}`],
      reserveRamFile,
    );
    machine.announced = true;
    const runs = (): boolean => this.machine === machine;
    const resume = async (): Promise<void> => {
      await awaitArrival(handover, machine.qmp, runs);
      if (logDirty && runs()) await this.dirtyStart();
      // Before input is admitted, so what the tap has queued for the domain is dropped.
      await machine.qmp.execute('cont');
      callbacks.onReady();
      await announceArrival(machine.qmp);
    };
    resume().catch((error: unknown) => {
      if (runs()) callbacks.onExit(`QEMU_FAILED ${messageOf(error)}; see ${this.logPath}`);
    });
  }

  async allowMigration(enable: boolean): Promise<void> {
    await this.execute('falcon-allow-migration', { enable });
  }

  prepare(callbacks: GuestCallbacks, inherits = false): Promise<void> {
    return this.serial.run(async () => {
      const old =
        inherits && this.ramPath !== null ? await holdRamFile(this.ramPath).catch(() => null) : null;
      try {
        await this.emptyMachine(await this.launch(callbacks, ['-S']), old);
      } finally {
        await old?.close();
      }
    });
  }

  /** `old`: the memory that it inherits. */
  private async emptyMachine(machine: Machine, old: FileHandle | null): Promise<void> {
    try {
      const info = (await machine.qmp.execute('query-falcon')) as { attached?: unknown; status?: unknown };
      if (info.attached !== true || info.status !== 'prelaunch')
        throw new FalconError(
          'QEMU_FAILED',
          `it is ${String(info.status)}, attached: ${String(info.attached)}`,
        );
      // QEMU has put the kernel there for a guest that boots. No processor and no device has been started.
      this.reserving = true;
      await renewRamFile(machine.ramPath, old, this.ramBytes).finally(() => (this.reserving = false));
      if (this.machine !== machine) throw new FalconError('QEMU_FAILED', 'it was stopped');
    } catch (error) {
      // Another machine can only come behind this. What has ended by itself is still being removed.
      await this.end();
      const why = machine.ended ?? asFalconError(error).detail;
      throw new FalconError('QEMU_FAILED', `${why}; see ${this.logPath}`, { cause: error });
    }
    machine.announced = true;
  }

  private async launch(
    callbacks: GuestCallbacks,
    more: readonly string[],
    reserve?: (ramPath: string) => Promise<void>,
  ): Promise<Machine> {
    await this.end();
    this.held = false;
    callbacks.onEmpty();
    await this.options.prepareFiles?.();
    const { directory, readySocket, ready, warn, uefiVariables } = this.options;
    if (uefiVariables !== undefined) this.variables = { path: uefiVariables, bytes: sizeOf(uefiVariables) };
    const ramPath = await this.makeMemory(reserve);
    let readiness: GuestChannel | null = null;
    let child: ChildProcess;
    let shared: SharedFiles | null = null;
    let core: CoreDump | null = null;
    let console: number | null = null;
    try {
      console = openSync(join(directory, 'console.log'), 'a', 0o600);
      shared = new SharedFiles(this.options.user);
      core = new CoreDump(directory, this.options.user);
      readiness = await listenToGuest(readySocket, ready === 'agent', () => reportReady(machine), warn);
      const halts = callbacks.onHalt === undefined ? [] : ['-no-shutdown'];
      // A package upgrade replaces the binary under a running daemon.
      this.qemuVersion = qemuVersionOf(this.options.binary);
      child = spawnQemu(
        { ...this.options, disks: this.places },
        { ramPath, shared, core, logPath: this.logPath },
        [...halts, ...more],
      );
    } catch (error) {
      readiness?.close();
      shared?.close();
      core?.close();
      if (console !== null) closeSync(console);
      await removeRamFile(ramPath);
      throw new FalconError('QEMU_FAILED', messageOf(error), { cause: error });
    }
    const qmp = new QmpClient(streamOf(child, childFd.monitor), {
      // A timeout would cost the guest, which may be the last. The engine's watchdog decides that.
      requestMs: Infinity,
      events: handledEvents,
      onEvent: (name, data) => {
        if (this.machine !== machine) return;
        dispatchEvent(name, data, callbacks, {
          onDiskStop: () => machine.diskRetry.schedule(),
          onStop: () => {
            // `pause` checks the status itself.
            if (!this.held) void this.followRunState(machine);
          },
        });
      },
    });
    const machine: Machine = {
      child,
      callbacks,
      qmp,
      ramPath,
      shared,
      core,
      readiness,
      console: new QemuConsole({
        qmp,
        vncSocket: this.options.hardware?.display === 'vga' ? (this.options.vncSocket ?? null) : null,
        screen: shared.screen,
        screenFd: childFd.screen,
        isPaused: () => this.held,
      }),
      diskRetry: new DiskRetry(() => this.resumeAfterDiskError(machine)),
      limited: this.places.filter(isLimited).map(({ name }) => name),
      readyTimer: null,
      announced: false,
      dirtyRuns: false,
      ended: null,
    };
    this.machine = machine;
    const serial = streamOf(child, childFd.console);
    keepLog(new SideJob('serial console', warn), [serial], console, (chunk) =>
      machine.console.receive(chunk),
    );
    const ended = (reason: string): void => {
      if (this.machine !== machine) return;
      this.machine = null;
      this.release(machine);
      machine.ended = reason;
      if (machine.announced) callbacks.onExit(reason);
    };
    child.once('error', (error) => ended(`QEMU_FAILED ${messageOf(error)}`));
    child.once('exit', (code, signal) => {
      const how = code ?? signal ?? 'nothing';
      ended(`QEMU_LOST it ended with ${how}; see ${this.logPath}`);
    });
    return machine;
  }

  /** What the guest before had is given back when nobody maps it any more, so room is waited for. Errors: QEMU_FAILED. */
  private async makeMemory(reserve?: (ramPath: string) => Promise<void>): Promise<string> {
    const { ramDirectory, ramName } = this.options;
    for (const until = monotonicMs() + bounds.guestMemoryWaitMs; ; await sleep(bounds.guestMemoryRetryMs)) {
      let ramPath: string | null = null;
      try {
        await removeRamFiles(ramDirectory, ramName);
        ramPath = makeRamFile({ directory: ramDirectory, name: ramName, bytes: this.ramBytes });
        await reserve?.(ramPath);
        return ramPath;
      } catch (error) {
        if (ramPath !== null) await removeRamFile(ramPath);
        if (monotonicMs() >= until) throw error;
      }
    }
  }

  /** What runs ends at once, and whatever a start that is under way makes ends after it; the next start waits for both. */
  stop(): Promise<void> {
    const ended = this.end();
    return this.serial.run(async () => {
      await ended;
      await this.end();
    });
  }

  private async end(): Promise<void> {
    const { machine } = this;
    this.machine = null;
    if (machine === null) return this.removal;
    const { child } = machine;
    if (child.pid !== undefined && child.exitCode === null && child.signalCode === null) {
      const ended = new Promise<void>((resolve) => child.once('exit', () => resolve()));
      child.kill('SIGTERM');
      const timer = setTimeout(() => child.kill('SIGKILL'), bounds.guestStopMs);
      await ended;
      clearTimeout(timer);
    }
    this.release(machine);
    await this.removal;
  }

  /** What a machine that has ended still holds. Whoever maps its memory keeps it. */
  private release({ qmp, readiness, readyTimer, ramPath, shared, core }: Machine): void {
    if (readyTimer !== null) clearTimeout(readyTimer);
    qmp.close();
    shared.close();
    core.close();
    readiness.close();
    this.removal = removeRamFile(ramPath);
  }

  async ping(): Promise<void> {
    // One that is still starting has a time limit of its own.
    if (this.machine?.qmp.isOpen === true) await this.followRunState(this.machine);
  }

  async freeze(): Promise<void> {
    this.held = true;
    await this.execute('falcon-freeze');
  }

  async quiesce(): Promise<void> {
    this.held = true;
    await this.execute('stop');
  }

  async powerButton(): Promise<void> {
    this.running.readiness.agent?.askToShutDown();
    await this.execute('system_powerdown');
  }

  async throttle(percent: number): Promise<void> {
    await this.execute('falcon-throttle', { percent });
  }

  async mayGiveUp(may: boolean): Promise<void> {
    await this.execute('falcon-may-freeze', { enable: may });
  }

  dump(paged: boolean, limitMs: number): Promise<string> {
    const { core, qmp } = this.running;
    return core.write({ qmp, childFd: childFd.core, ramBytes: this.ramBytes, paged, limitMs });
  }

  async pause(): Promise<void> {
    // The monitor takes both in this order; the second does not wait for an answer to the first.
    this.held = true;
    const [, answer] = await Promise.all([this.execute('stop'), this.execute('query-status')]);
    const { status } = answer as { status?: unknown };
    const { action, isPaused } = handlingOf(answer);
    if (action === 'lose') await this.followRunState(this.running);
    if (!isPaused) throw new FalconError('GUEST_WRONG_STATE', `it is not paused but ${String(status)}`);
  }

  /** Acts as run-states.ts says. A frozen guest is kept as it is, in whatever state. */
  private async followRunState(machine: Machine): Promise<void> {
    const answer = await machine.qmp.execute('query-falcon').catch(() => ({}));
    if (this.machine !== machine || (answer as { frozen?: unknown }).frozen === true) return;
    const { action } = handlingOf(answer);
    if (action === 'lose') this.reportInternalError(machine);
    // After a pause or a refusal the next ping tries again.
    if (action === 'wake' && !this.held) await machine.qmp.execute('system_wakeup').catch(() => undefined);
  }

  /** A guest that KVM has stopped cannot be resumed. QEMU stays until `stop`, so its last disk writes can be collected. */
  private reportInternalError(machine: Machine): void {
    if (!machine.announced) return;
    machine.announced = false;
    if (machine.readyTimer !== null) clearTimeout(machine.readyTimer);
    machine.callbacks.onExit(`QEMU_LOST KVM stopped the guest with an internal error; see ${this.logPath}`);
  }

  /** A session has made the guest stand still. */
  private held = false;

  /** If the guest stands still for an error, and for nothing else. */
  private async resumeAfterDiskError(machine: Machine): Promise<void> {
    if (this.machine !== machine) return;
    const { status } = (await machine.qmp.execute('query-status')) as { status?: unknown };
    if (status !== 'io-error' || this.machine !== machine) return;
    if (this.held) machine.diskRetry.schedule();
    else await this.resume();
  }

  async resume(stoodMs?: number): Promise<void> {
    const now = Number(process.hrtime.bigint());
    const since = stoodMs === undefined ? {} : { since: Math.round(now - stoodMs * 1e6) };
    // A clock that lags is no reason to stand still.
    this.execute('falcon-advance-clock', since).catch(() => undefined);
    this.held = false;
    await this.execute('cont');
  }

  async dirtyStart(): Promise<void> {
    const { machine } = this;
    const answer = await this.execute('falcon-dirty-start', { disks: this.disks.map(({ name }) => name) });
    if (machine !== null) machine.dirtyRuns = (answer as { runs?: unknown }).runs === true;
  }

  async dirtyStop(): Promise<void> {
    await this.execute('falcon-dirty-stop');
  }

  async dirtyCollect(path: string): Promise<{ readonly pages: number }> {
    const { shared, dirtyRuns } = this.running;
    const format = dirtyRuns ? { runs: true } : {};
    const pages = await this.count('falcon-dirty-collect', childFd.dirty, 'pages', format);
    shared.dirty.saveAs(path);
    return { pages };
  }

  async saveState(path: string): Promise<{ readonly bytes: number }> {
    const { state } = this.running.shared;
    const bytes = await this.count('falcon-save-state', childFd.state, 'bytes');
    state.saveAs(path);
    return { bytes };
  }

  async loadState(path: string): Promise<{ readonly bytes: number }> {
    this.running.shared.state.loadFrom(path);
    return { bytes: await this.count('falcon-load-state', childFd.state, 'bytes') };
  }

  async testState(path: string): Promise<void> {
    this.running.shared.state.loadFrom(path);
    try {
      await this.count('falcon-test-state', childFd.state, 'bytes');
    } catch (error) {
      // `vm.qemu` may name the build of an earlier release.
      if (!isUnknownCommand(error)) throw error;
    }
  }

  async restartRings(): Promise<void> {
    await this.execute('falcon-restart-rings');
  }

  /** `fd`: QEMU's descriptor of a shared file. */
  private async count(command: string, fd: number, key: string, more: object = {}): Promise<number> {
    const answer = await this.execute(command, { path: `/proc/self/fd/${fd}`, ...more });
    const value = (answer as Readonly<Record<string, unknown>>)[key];
    if (typeof value !== 'number') throw new FalconError('QMP_FAILED', `${command}: no ${key} in its answer`);
    return value;
  }

  private get running(): Machine {
    if (this.machine === null) throw new FalconError('GUEST_WRONG_STATE', 'no guest runs');
    return this.machine;
  }

  execute(command: string, args: Readonly<Record<string, unknown>> = {}): Promise<unknown> {
    if (this.machine === null)
      return Promise.reject(new FalconError('GUEST_WRONG_STATE', `${command}: no guest runs`));
    return this.machine.qmp.execute(command, args);
  }
}

function reportReady(machine: Machine): void {
  if (machine.readyTimer !== null) clearTimeout(machine.readyTimer);
  machine.readyTimer = null;
  machine.callbacks.onReady();
}
