/**
 * The guest as a QEMU process: patched QEMU on this replica's rings, with the tap that falcond has opened.
 *
 * QEMU attaches to falcond's socket by itself. When that socket ends it pauses, and the next falcond adopts it (orphan.ts).
 * Its monitor, its console and the port on which the guest reports that it is ready are pairs of sockets (machine.ts).
 */
import { closeSync, existsSync, statSync } from 'node:fs';
import type { FileHandle } from 'node:fs/promises';

import type { DiskPlace } from '../../lib/disks.js';
import { asFalconError, FalconError, messageOf } from '../../lib/errors.js';
import { bounds } from '../../lib/bounds.js';
import { excludeMemoryFromCores } from '../../lib/core-filter.js';
import { onExitAsync } from '../../lib/on-exit.js';
import { Serial } from '../../lib/serial.js';
import { sleep } from '../../lib/time.js';
import type { AdoptionOutcome, GuestCallbacks, GuestRunner, GuestSurvival } from '../../ports/guest.js';
import { growImage, sizeOf } from '../disks/disk-files.js';
import { isOlderAnswer } from './qemu-release.js';
import { DiskRetry } from './disk-retry.js';
import type { GuestChannel } from './guest-channel.js';
import { GuestMemories } from './guest-memory.js';
import { announceArrival, awaitArrival, type Handover } from './incoming.js';
import { LiveDevices } from './live-devices.js';
import { Machine, type MachineListener, qemuLogOf } from './machine.js';
import type { Orphan } from './orphan.js';
import type { QemuConsole } from './qemu-console.js';
import { escaped } from './qemu-devices.js';
import { dispatchEvent } from './qemu-events.js';
import { keptFd, type QemuOptions } from './qemu-process.js';
import { qemuVersionOf } from './qemu-version.js';
import {
  adoptRamFile,
  forgetRamFile,
  holdRamFile,
  type RamFileOptions,
  renewRamFile,
  reserveRamFile,
  restoreRamName,
} from './ram-file.js';
import { Reattachment } from './reattach.js';
import { handlingOf } from './run-states.js';

export type { QemuOptions };

/** A machine, and what has been reported of it to the engine. */
interface Run {
  readonly machine: Machine;
  readonly diskRetry: DiskRetry;
  callbacks: GuestCallbacks;
  readyTimer: NodeJS.Timeout | null;
  /** Its exit is reported to the engine. Until then, it fails the call that prepares it. */
  announced: boolean;
  /** Why it ended before it was announced. */
  ended: string | null;
  /** It is an orphan that has not been resumed. */
  isBase: boolean;
}

const nobody: GuestCallbacks = {
  onEmpty: () => undefined,
  onReady: () => undefined,
  onExit: () => undefined,
};

export class QemuGuest implements GuestRunner {
  qemuVersion: string | null;
  reserving = false;
  variables: GuestRunner['variables'];
  readonly survival: GuestSurvival & { orphan: GuestSurvival['orphan'] } = {
    orphan: null,
    mark: (mark) => this.run?.machine.record({ mark }),
    watch: (onExit) =>
      void Object.assign(this.running, { callbacks: { ...nobody, onExit }, announced: true }),
    adopt: (callbacks) => this.serial.run(() => this.adopt(callbacks)),
    pausedFiles: () => this.run?.machine.pausedFiles ?? null,
  };
  readonly devices: LiveDevices;
  private readonly options: QemuOptions;
  private readonly memories: GuestMemories;
  private places: readonly DiskPlace[];
  private run: Run | null = null;
  /** The start before. */
  private readonly serial = new Serial();
  /** For an orphan, until it is adopted or ended. */
  private reattachment: Reattachment | null = null;
  private leavesGuest = false;
  /** A session has paused the guest, or it is an orphan. */
  private held = false;

  private readonly listener: MachineListener = {
    isPaused: () => this.held,
    onReady: (machine) => {
      if (this.run?.machine === machine) reportReady(this.run);
    },
    onEvent: (machine, name, data) => {
      const { run } = this;
      if (run?.machine !== machine) return;
      dispatchEvent(name, data, run.callbacks, {
        onDiskStop: () => run.diskRetry.schedule(),
        onStop: () => {
          // `pause` checks the status itself.
          if (!this.held) void this.followRunState(run);
        },
      });
    },
  };

  constructor(options: QemuOptions) {
    this.options = options;
    this.places = options.disks;
    this.devices = new LiveDevices(options, () => this.run?.machine ?? null);
    this.memories = new GuestMemories(this.ramOptions);
    this.qemuVersion = qemuVersionOf(options.binary);
    for (const path of [options.binary, options.kernel, options.initrd]) {
      if (path !== null && !existsSync(path)) throw new FalconError('QEMU_FAILED', `no ${path}`);
    }
    const orphan = options.survival?.orphan ?? null;
    if (orphan !== null) this.takeOrphan(orphan);
  }

  get pid(): number | null {
    return this.run?.machine.process.pid ?? null;
  }

  get isHeld(): boolean {
    return this.held;
  }

  get hasLostTpm(): boolean {
    return this.run?.machine.process.hasLostTpm() ?? false;
  }

  get console(): QemuConsole | null {
    return this.run?.machine.console ?? null;
  }

  get agent(): GuestChannel['agent'] {
    return this.run?.machine.readiness.agent ?? null;
  }

  get ramPath(): string | null {
    return this.run?.machine.ramPath ?? null;
  }

  restoreRamPath(): void {
    try {
      if (this.ramPath !== null) restoreRamName(this.ramPath);
    } catch (error) {
      this.options.warn(`GUEST_MEMORY: ${messageOf(error)}`);
    }
  }

  get ramBytes(): number {
    return this.options.memoryMiB * 1024 * 1024;
  }

  get disks(): readonly DiskPlace[] {
    return this.places;
  }

  /**
   * False if the running guest was started with an image larger than the disk, because its size is fixed
   * then.
   */
  canGrow(name: string): boolean {
    const at = this.places.findIndex((place) => place.name === name);
    return this.run?.machine.note.limited.includes(at) !== true;
  }

  async growDisk(name: string, bytes: number): Promise<{ readonly zeroed: boolean }> {
    const places = this.places.map((place) => (place.name === name ? { ...place, bytes } : place));
    const grown = places.find((place) => place.name === name);
    if (grown === undefined) throw new FalconError('DISK_FAILED', `there is no ${name}`);
    this.run?.machine.forgetPausedFiles();
    growImage(grown);
    if (this.run !== null) await this.execute('block_resize', { 'node-name': name, size: bytes });
    this.places = places;
    this.run?.machine.record({ diskBytes: places.map((place) => place.bytes) });
    return { zeroed: statSync(grown.path).isFile() };
  }

  private get logPath(): string {
    return qemuLogOf(this.options);
  }

  private get ramOptions(): RamFileOptions {
    return { directory: this.options.ramDirectory, name: this.options.ramName, bytes: this.ramBytes };
  }

  start(callbacks: GuestCallbacks, logDirty = false): Promise<void> {
    return this.serial.run(async () => {
      const { handover } = this.options;
      if (handover !== undefined && existsSync(handover.file))
        return this.receive(handover, callbacks, logDirty);
      const run = await this.launch(callbacks, logDirty ? ['-S'] : [], () => this.memories.make(true));
      run.announced = true;
      await this.requireRelease(run);
      if (logDirty) {
        await this.dirtyStart();
        await this.execute('cont');
      }
      await run.machine.qmp.execute('query-status');
      callbacks.onRunning?.();
      const { ready, readyAfterMs } = this.options;
      if (ready === 'started' || ready === 'port')
        run.readyTimer = setTimeout(callbacks.onReady, readyAfterMs);
    });
  }

  /** Returns once QEMU waits for the guest. */
  private async receive(handover: Handover, callbacks: GuestCallbacks, logDirty: boolean): Promise<void> {
    const incoming = ['-S', '-incoming', `unix:${escaped(handover.socket)}`];
    const run = await this.launch(callbacks, incoming, () => this.memories.make(true));
    const { qmp } = run.machine;
    run.announced = true;
    await this.requireRelease(run);
    const runs = (): boolean => this.run === run;
    const resume = async (): Promise<void> => {
      if (!(await awaitArrival(handover, qmp, runs)))
        return callbacks.onExit(`QEMU_FAILED the handover has ended without a guest; see ${this.logPath}`);
      // This is now the only instance of the guest.
      if (logDirty) await this.untilDone(run, () => this.dirtyStart());
      // Before input is admitted, so what the tap has queued for the domain is dropped.
      await this.untilDone(run, () => qmp.execute('cont'));
      callbacks.onReady();
      await announceArrival(qmp);
    };
    resume().catch((error: unknown) => {
      if (runs()) this.options.warn(`after the guest's arrival: ${messageOf(error)}`);
    });
  }

  /** Repeats a step until it succeeds. Errors: the last one, once that QEMU has ended. */
  private async untilDone(run: Run, step: () => Promise<unknown>): Promise<void> {
    for (;;) {
      try {
        return void (await step());
      } catch (error) {
        if (this.run !== run) throw error;
        this.options.warn(`the guest stays paused, and this is retried: ${messageOf(error)}`);
        await sleep(bounds.diskRetryMs);
      }
    }
  }

  async allowMigration(enable: boolean): Promise<void> {
    await this.running.machine.allowMigration(enable);
  }

  prepare(callbacks: GuestCallbacks, inherits = false): Promise<void> {
    return this.serial.run(async () => {
      let old = inherits && this.ramPath !== null ? await holdRamFile(this.ramPath).catch(() => null) : null;
      let base: string | null = null;
      const memory = async (): Promise<string> => {
        if (this.options.survival?.hasLateWriters === true) old ??= await this.memories.holdBase();
        else base = this.memories.takeBase();
        return base ?? this.memories.make(false);
      };
      await using _ = onExitAsync(() => old?.close());
      const run = await this.launch(callbacks, ['-S'], memory, false);
      await this.emptyMachine(run, base === null ? old : 'in-place');
    });
  }

  /** `old`: the memory that it inherits. */
  private async emptyMachine(run: Run, old: FileHandle | 'in-place' | null): Promise<void> {
    const { qmp, ramPath } = run.machine;
    try {
      await this.requireRelease(run);
      const info = (await qmp.execute('query-falcon')) as { attached?: unknown; status?: unknown };
      if (info.attached !== true || info.status !== 'prelaunch')
        throw new FalconError(
          'QEMU_FAILED',
          `it is ${String(info.status)}, attached: ${String(info.attached)}`,
        );
      // QEMU has loaded the kernel into that memory, for a boot. No vCPU or device has started.
      this.reserving = true;
      const filled = old === 'in-place' ? reserveRamFile(ramPath) : renewRamFile(ramPath, old, this.ramBytes);
      await filled.finally(() => (this.reserving = false));
      if (this.run !== run) throw new FalconError('QEMU_FAILED', 'it was stopped');
    } catch (error) {
      // The next machine must wait for this cleanup, also if QEMU has exited by itself.
      await this.end();
      const why = run.ended ?? asFalconError(error).detail;
      throw new FalconError('QEMU_FAILED', `${why}; see ${this.logPath}`, { cause: error });
    }
    run.announced = true;
  }

  private async launch(
    callbacks: GuestCallbacks,
    more: readonly string[],
    memory: () => Promise<string>,
    boots = true,
  ): Promise<Run> {
    await this.end();
    this.held = false;
    callbacks.onEmpty();
    const drives = await this.devices.beforeStart(boots);
    await this.options.prepareFiles?.();
    this.findVariables();
    const ramPath = await memory();
    const args = [...more, ...(callbacks.onHalt === undefined ? [] : ['-no-shutdown'])];
    let machine: Machine;
    try {
      machine = Machine.start(
        { ...this.options, ...drives, disks: this.places },
        ramPath,
        args,
        this.listener,
      );
    } catch (error) {
      this.memories.release(ramPath, false);
      await this.memories.settled();
      throw new FalconError('QEMU_FAILED', messageOf(error), { cause: error });
    }
    // A QEMU that fails so early is reported by its end.
    if (this.options.survival !== undefined)
      machine.outliveDaemon(this.options.tapFds.length).catch(() => undefined);
    return this.watch(machine, callbacks);
  }

  /** A QEMU that does not answer is reported by its end. Errors: QEMU_OUTDATED. */
  private async requireRelease({ machine }: Run): Promise<void> {
    if (!isOlderAnswer(await machine.qmp.execute('query-falcon').catch(() => null))) return;
    await this.end();
    throw new FalconError('QEMU_OUTDATED', `${this.options.binary} is of a release before 0.4.0`);
  }

  private findVariables(): void {
    const { uefiVariables: path } = this.options;
    if (path !== undefined) this.variables = { path, bytes: sizeOf(path) };
  }

  private watch(machine: Machine, callbacks: GuestCallbacks): Run {
    const run: Run = {
      machine,
      callbacks,
      diskRetry: new DiskRetry(() => this.resumeAfterDiskError(run)),
      readyTimer: null,
      announced: false,
      ended: null,
      isBase: false,
    };
    this.run = run;
    this.qemuVersion = machine.note.qemuVersion;
    void machine.process.ended.then((why) => {
      if (this.run !== run) return;
      this.run = null;
      this.release(run);
      run.ended = `${why}; see ${this.logPath}`;
      if (run.announced) run.callbacks.onExit(run.ended);
    });
    return run;
  }

  private takeOrphan(orphan: Orphan): void {
    const { note, fds } = orphan;
    const ramPath = adoptRamFile(this.ramOptions, note.ramName, fds.ram);
    if (ramPath === null) closeSync(fds.ram);
    this.held = true;
    const machine = Machine.adopt(this.options, orphan, ramPath ?? '', this.listener);
    this.watch(machine, nobody).isBase = ramPath !== null;
    this.devices.inherit(machine);
    this.reattachment = new Reattachment(machine, orphan, this.options);
    this.survival.orphan = { mark: machine.note.mark };
    try {
      // A daemon of release 0.4.0 has not passed the filter on.
      excludeMemoryFromCores(orphan.qemu.pid);
    } catch (error) {
      this.options.warn(`a core dump of this QEMU would hold the guest's memory: ${messageOf(error)}`);
    }
  }

  private async adopt(callbacks: GuestCallbacks): Promise<AdoptionOutcome> {
    const run = this.running;
    const { machine } = run;
    const outcome = await this.reattachment!.attempt(callbacks, () =>
      this.devices.extend(machine, this.places),
    );
    if (outcome.type !== 'attached') return outcome;
    // What the last daemon had set for its sessions. The dirty log may be off already.
    await Promise.all([
      this.throttle(0),
      this.setFreezeOnMemoryError(false),
      this.dirtyStop().catch(() => undefined),
    ]);
    for (const [at, { name, bytes }] of this.places.entries())
      if (bytes !== machine.note.diskBytes[at]) await this.growDisk(name, bytes);
    this.findVariables();
    this.survival.orphan = this.reattachment = null;
    run.callbacks = callbacks;
    return outcome;
  }

  /** The daemon is about to end, and another may follow. From now on `stop` leaves a QEMU that can wait for that. */
  leaveToNextDaemon(): void {
    this.leavesGuest = true;
  }

  /**
   * Stops the running guest at once, and then any that a pending start creates. The next start waits for
   * both.
   */
  stop(): Promise<void> {
    if (this.leavesGuest && this.run?.machine.outlivesDaemon === true) return Promise.resolve();
    const ended = this.end();
    return this.serial.run(async () => {
      await ended;
      await this.end();
    });
  }

  /** After the daemon's last `stop`. Returns whether nothing writes to the disks any more. */
  async close(): Promise<boolean> {
    const paused = this.run === null ? Promise.resolve() : this.quiesce();
    const isStill = await Promise.race([
      paused.then(
        () => true,
        () => false,
      ),
      sleep(bounds.guestStopMs).then(() => false),
    ]);
    this.letGo();
    this.memories.dropBase();
    await this.memories.settled();
    return isStill;
  }

  /** The next daemon may run in this process, and must be the only reader of the guest's channels. */
  private letGo(): void {
    const { run } = this;
    if (run === null || !this.leavesGuest) return;
    this.run = null;
    if (run.readyTimer !== null) clearTimeout(run.readyTimer);
    this.reattachment?.close();
    run.machine.disconnect();
    forgetRamFile(run.machine.ramPath);
  }

  private async end(): Promise<void> {
    const { run } = this;
    this.run = null;
    if (run !== null) {
      await run.machine.end();
      this.release(run);
    }
    await this.memories.settled();
  }

  /** What a machine that has ended still holds. */
  private release({ machine, readyTimer, isBase }: Run): void {
    if (readyTimer !== null) clearTimeout(readyTimer);
    this.survival.orphan = null;
    this.reattachment?.close();
    this.reattachment = null;
    machine.close();
    if (machine.ramPath !== '') this.memories.release(machine.ramPath, isBase);
  }

  async ping(): Promise<void> {
    // One that is still starting has a time limit of its own.
    if (this.run?.machine.qmp.isOpen === true) await this.followRunState(this.run);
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
    this.running.machine.readiness.agent?.askToShutDown();
    await this.execute('system_powerdown');
  }

  async throttle(percent: number): Promise<void> {
    await this.execute('falcon-throttle', { percent });
  }

  async setFreezeOnMemoryError(may: boolean): Promise<void> {
    await this.execute('falcon-may-freeze', { enable: may });
  }

  dump(paged: boolean, limitMs: number): Promise<string> {
    const { core, qmp } = this.running.machine;
    return core.write({ qmp, childFd: keptFd('core'), ramBytes: this.ramBytes, paged, limitMs });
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

  /** Applies the action of run-states.ts. A frozen guest is kept as it is, in whatever state. */
  private async followRunState(run: Run): Promise<void> {
    const { machine } = run;
    const answer = await machine.qmp.execute('query-falcon').catch(() => ({}));
    if (this.run !== run || (answer as { frozen?: unknown }).frozen === true) return;
    const { action } = handlingOf(answer);
    if (action === 'lose') this.reportInternalError(run);
    // After a pause or a refusal the next ping tries again.
    if (action === 'wake' && !this.held) await machine.qmp.execute('system_wakeup').catch(() => undefined);
  }

  /** A guest that KVM has stopped cannot be resumed. QEMU stays until `stop`, so its last disk writes can be collected. */
  private reportInternalError(run: Run): void {
    if (!run.announced) return;
    run.announced = false;
    if (run.readyTimer !== null) clearTimeout(run.readyTimer);
    run.callbacks.onExit(`QEMU_LOST KVM stopped the guest with an internal error; see ${this.logPath}`);
  }

  /** Resumes the guest only if a disk error is the sole reason for its pause. */
  private async resumeAfterDiskError(run: Run): Promise<void> {
    if (this.run !== run) return;
    const { status } = (await run.machine.qmp.execute('query-status')) as { status?: unknown };
    if (status !== 'io-error' || this.run !== run) return;
    if (this.held) run.diskRetry.schedule();
    else await this.resume();
  }

  async resume(stoodMs?: number): Promise<void> {
    const now = Number(process.hrtime.bigint());
    const since = stoodMs === undefined ? {} : { since: Math.round(now - stoodMs * 1e6) };
    // The guest resumes even if its clock cannot be advanced.
    this.execute('falcon-advance-clock', since).catch(() => undefined);
    this.held = false;
    if (this.run !== null) this.run.isBase = false;
    await this.execute('cont');
  }

  async dirtyStart(): Promise<void> {
    const { run } = this;
    await this.execute('falcon-dirty-start', { disks: this.disks.map(({ name }) => name) });
    await run?.machine.recordsIntents;
  }

  async dirtyStop(): Promise<void> {
    await this.execute('falcon-dirty-stop');
  }

  async dirtyCollect(path: string): Promise<{ readonly pages: number }> {
    const { machine } = this.running;
    const pages = await this.count('falcon-dirty-collect', keptFd('dirty'), 'pages', { runs: true });
    machine.dirty.saveAs(path);
    return { pages };
  }

  async saveState(path: string): Promise<{ readonly bytes: number }> {
    const { state } = this.running.machine;
    const bytes = await this.count('falcon-save-state', keptFd('state'), 'bytes');
    state.saveAs(path);
    return { bytes };
  }

  async loadState(path: string): Promise<{ readonly bytes: number }> {
    this.running.machine.state.loadFrom(path);
    return { bytes: await this.count('falcon-load-state', keptFd('state'), 'bytes') };
  }

  async testState(path: string): Promise<void> {
    this.running.machine.state.loadFrom(path);
    await this.count('falcon-test-state', keptFd('state'), 'bytes');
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

  private get running(): Run {
    if (this.run === null) throw new FalconError('GUEST_WRONG_STATE', 'no guest runs');
    return this.run;
  }

  execute(command: string, args: Readonly<Record<string, unknown>> = {}): Promise<unknown> {
    if (this.run === null)
      return Promise.reject(new FalconError('GUEST_WRONG_STATE', `${command}: no guest runs`));
    return this.run.machine.qmp.execute(command, args);
  }
}

function reportReady(run: Run): void {
  if (run.readyTimer !== null) clearTimeout(run.readyTimer);
  run.readyTimer = null;
  run.callbacks.onReady();
}
