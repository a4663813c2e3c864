/**
 * The guest of a simulated replica, as the engine asks for it. What it does lives in test/sim/native/sim_guest.cc; here
 * is its life: every call takes some of the world's time, and holds to what src/ports/guest.ts promises, errors
 * included. What checkers compare is written down beside it.
 */
import { readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';

import { growImage } from '../../src/adapters/disks/disk-files.js';
import { bounds } from '../../src/lib/bounds.js';
import type { DiskPlace } from '../../src/lib/disks.js';
import { FalconError } from '../../src/lib/errors.js';
import type { Random } from '../../src/lib/random.js';
import type { FileState } from '../../src/ports/disk-notes.js';
import type {
  AdoptionOutcome,
  GuestCallbacks,
  GuestMark,
  GuestRunner,
  GuestSurvival,
} from '../../src/ports/guest.js';
import { type DeviceWorld, SimDevices } from './devices.js';
import type { HostFaults } from './host-faults.js';

const pageBytes = 4096;
const nsPerMs = 1e6;
/** In a device state. As native/sim_checkpoints.cc. */
const deviceCountAt = 40;

export interface GuestWorld extends DeviceWorld {
  readonly nowNs: number;
  readonly pages: number;
  faults(): HostFaults;
  /** Its hypervisor waits for a migration. */
  awaitsGuest(): boolean;
  /** Its hypervisor has been killed. */
  killed(): void;
  /** The engine is about to end it. `hasStopped`: it has halted by itself, or is frozen. */
  ends(hasStopped: boolean): void;
  /** None, or one. */
  readonly disks: readonly DiskPlace[];
  attachDisk(place: DiskPlace): void;
  readImage(path: string): Buffer;
  startGuest(path: string, pages: number, seed: number): void;
  reattachGuest(seed: number): void;
  stopGuest(): void;
  runGuest(run: boolean): void;
  logDirty(on: boolean): void;
  takeDirty(): { pages: number; set: Uint8Array };
  /** A fresh path for each memory. */
  ramPath(): string;
  /** What it has changed is about to be asked for. */
  collecting(ramPath: string): void;
  /** The guest stands still and its state is saved. */
  captured(memory: GuestMemoryImage): void;
  /** It stands still from now on; `memory` asks what it holds. */
  stands(memory: () => GuestMemoryImage): void;
  /** It has become what another was, or has ended. */
  loaded(): void;
  /** It stands still no more; `memory` asks what it holds. */
  goesOn(memory: () => GuestMemoryImage): void;
}

/** Memory and disk at one moment. */
export interface GuestMemoryImage {
  readonly bytes: Uint8Array;
  /** As NativeSimulation.readImage returns it. */
  readonly disk: Buffer;
}

export function sameImage(a: GuestMemoryImage, b: GuestMemoryImage): boolean {
  return Buffer.compare(a.bytes, b.bytes) === 0 && a.disk.equals(b.disk);
}

interface Deed {
  readonly dueNs: number;
  readonly run: () => void;
}

export class SimGuest implements GuestRunner {
  readonly pid = null;
  readonly ramBytes: number;
  disks: readonly DiskPlace[];
  ramPath: string | null = null;
  /** The device state that it has loaded last. That of a session is empty. */
  deviceState: Uint8Array = new Uint8Array();
  readonly devices: SimDevices;
  readonly survival: { -readonly [Key in keyof GuestSurvival]: GuestSurvival[Key] } = {
    orphan: null,
    mark: (mark) => (this.mark = mark),
    watch: (onExit) => (this.onExit = onExit),
    adopt: (callbacks) =>
      this.survival.orphan?.mark === 'unknown'
        ? Promise.resolve({ type: 'blocked', detail: 'its QEMU hands nothing over' })
        : this.withGuest(() => this.adopt(callbacks)),
    pausedFiles: () => this.pausedFiles,
  };
  /** How long it takes to obey the power button; null: up to 60 ms. */
  shutdownMs: number | null = null;
  private pausedFiles: FileState[] | null = null;
  private runsAtNs: number | null = null;
  private onRunning: GuestCallbacks['onRunning'];
  mark: GuestMark | null = null;
  private readonly world: GuestWorld;
  private readonly random: Random;
  private readonly deeds: Deed[] = [];
  private readonly pings: (() => void)[] = [];
  private readyAtNs: number | null = null;
  private onReady: (() => void) | null = null;
  private onExit: ((reason: string) => void) | null = null;
  private onHalt: GuestCallbacks['onHalt'];
  private onDiskError: GuestCallbacks['onDiskError'];
  private diskRetryAtNs = 0;
  private halted = false;
  private delayedUntilNs = 0;
  /** When it obeys the power button; null: that was not pressed. */
  private offAtNs: number | null = null;
  /** The share of steps in which it does not run. */
  private throttled = 0;
  private paused = false;
  private frozen = false;
  private logging = false;

  constructor(world: GuestWorld, random: Random) {
    this.world = world;
    this.random = random;
    this.disks = world.disks;
    this.devices = new SimDevices(world, (work) => this.later(work));
    this.ramBytes = world.pages * pageBytes;
  }

  /** What is due by now happens. */
  step(): void {
    const { nowNs } = this.world;
    const { hypervisorHangs, imageVolume } = this.world.faults();
    if (!hypervisorHangs || this.ramPath === null) for (const answer of this.pings.splice(0)) answer();
    // Nearly every command waits for the disks.
    if (hypervisorHangs || imageVolume === 'hung') return;
    if (imageVolume === 'full' && this.running && nowNs >= this.diskRetryAtNs) {
      this.diskRetryAtNs = nowNs + bounds.diskRetryMs * nsPerMs;
      // Parallel requests fail together.
      for (let request = 0; request < 2; request++) this.onDiskError?.('data: No space left on device');
    }
    if (this.runsAtNs !== null && nowNs >= this.runsAtNs && !this.world.awaitsGuest()) {
      this.runsAtNs = null;
      this.onRunning?.();
    }
    if (this.runsAtNs === null && nowNs >= (this.readyAtNs ?? Infinity) && !this.world.faults().agentIsGone) {
      this.readyAtNs = null;
      this.onReady?.();
    }
    if (this.offAtNs !== null && nowNs >= this.offAtNs) this.halt('poweroff');
    if (this.throttled > 0 && this.running) this.world.runGuest(!this.random.chance(this.throttled));
    while (this.deeds[0] !== undefined && this.deeds[0].dueNs <= nowNs) this.deeds.shift()!.run();
  }

  /** Its hypervisor answers no command for so long, as on an overloaded host. */
  delayCommands(ms: number): void {
    const dueNs = this.world.nowNs + ms * nsPerMs;
    this.delayedUntilNs = Math.max(this.delayedUntilNs, dueNs);
    this.deeds.push({ dueNs, run: () => undefined });
  }

  get isDelayed(): boolean {
    return this.world.nowNs < this.delayedUntilNs;
  }

  /** It resets or powers off. False: it does not run. */
  halt(cause: 'reset' | 'poweroff'): boolean {
    if (!this.running) return false;
    this.halted = true;
    this.runsAtNs = this.readyAtNs = null;
    this.world.runGuest(false);
    this.onHalt?.(cause);
    return true;
  }

  /** It crashes, and nobody has told it to. False: there is none. */
  endByItself(): boolean {
    const { onExit } = this;
    if (this.ramPath === null || onExit === null) return false;
    this.empty();
    onExit('QEMU_LOST it ended by itself');
    return true;
  }

  /** Its daemon ends, and it pauses. */
  orphan(): void {
    this.deeds.length = this.pings.length = 0;
    this.runsAtNs = this.readyAtNs = this.onReady = this.onExit = null;
    this.onHalt = this.onDiskError = undefined;
    this.paused = true;
    this.world.loaded();
    this.survival.orphan = this.ramPath === null ? null : { mark: this.mark };
  }

  /** Once its daemon's last writes have ended. */
  recordPause(): void {
    this.pausedFiles ??= this.disks.map(({ path }) => {
      const { ino, size, mtimeNs } = statSync(path, { bigint: true });
      return { inode: ino, bytes: size, modifiedNs: mtimeNs };
    });
  }

  private adopt({ onEmpty, onExit, onHalt, onDiskError }: GuestCallbacks): AdoptionOutcome {
    if (this.world.faults().adoptionFails) throw new FalconError('QMP_FAILED', 'cannot greet falcond');
    if (this.halted || this.frozen) return { type: 'dead', detail: 'QEMU_LOST it cannot continue' };
    if (!this.devices.extend()) return { type: 'blocked', detail: 'its devices differ' };
    this.survival.orphan = null;
    onEmpty([]);
    this.world.reattachGuest(this.random.uint32());
    this.logging = false;
    this.throttled = 0;
    Object.assign(this, { onExit, onHalt, onDiskError });
    return { type: 'attached' };
  }

  /** The process ends, and the guest with it. */
  end(): void {
    this.deeds.length = 0;
    this.readyAtNs = null;
    this.empty();
  }

  image(): GuestMemoryImage | null {
    if (this.ramPath === null) return null;
    const bytes = readFileSync(this.ramPath).subarray(0, this.ramBytes);
    const [place] = this.disks;
    return { bytes, disk: place === undefined ? Buffer.alloc(0) : this.world.readImage(place.path) };
  }

  get isShuttingDown(): boolean {
    return this.offAtNs !== null;
  }

  get hasCommands(): boolean {
    return this.deeds.length > 0;
  }

  get running(): boolean {
    return this.ramPath !== null && !this.paused && !this.halted;
  }

  growDisk(_name: string, bytes: number): Promise<{ zeroed: boolean }> {
    return this.later(() => {
      this.pausedFiles = null;
      this.disks = this.disks.map((place) => ({ ...place, bytes }));
      for (const place of this.disks) {
        growImage(place);
        if (this.ramPath !== null) this.world.attachDisk(place);
      }
      return { zeroed: true };
    });
  }

  ping(): Promise<void> {
    return new Promise((resolve) => this.pings.push(resolve));
  }

  quiesce(): Promise<void> {
    return this.withGuest(() => {
      this.paused = true;
      this.world.runGuest(false);
    });
  }

  powerButton(): Promise<void> {
    return this.withGuest(() => {
      this.offAtNs ??= this.world.nowNs + (this.shutdownMs ?? this.random.below(60)) * nsPerMs;
    });
  }

  throttle(percent: number): Promise<void> {
    return this.withGuest(() => {
      this.throttled = percent / 100;
      this.world.runGuest(this.running);
    });
  }

  start(callbacks: GuestCallbacks, logDirty = false): Promise<void> {
    const { onEmpty, onRunning, onReady, onExit, onHalt, onDiskError } = callbacks;
    return this.later(() => {
      this.fresh(onEmpty);
      this.onExit = onExit;
      this.onHalt = onHalt;
      this.onDiskError = onDiskError;
      this.logging = logDirty;
      this.world.logDirty(logDirty);
      this.world.runGuest(true);
      // It may be ready when it is first seen to run, or only after its initial sync.
      const bootMs = this.random.below(40);
      this.runsAtNs = this.world.nowNs + bootMs * nsPerMs;
      this.readyAtNs = this.runsAtNs + (bootMs % 2) * 3 * bootMs * nsPerMs;
      this.onRunning = onRunning;
      this.onReady = onReady;
    });
  }

  stop(): Promise<void> {
    if (this.world.faults().hypervisorHangs) {
      this.terminate();
      this.world.killed();
    }
    return this.later(() => this.terminate());
  }

  /** Whoever would have it go on is refused. */
  freeze(): Promise<void> {
    return this.withGuest(() => {
      this.stand(true);
      this.frozen = true;
    });
  }

  setFreezeOnMemoryError(): Promise<void> {
    return Promise.resolve();
  }

  dump(): Promise<string> {
    return this.withGuest(() => '');
  }

  prepare({ onEmpty, onExit, onHalt, onDiskError }: GuestCallbacks): Promise<void> {
    return this.later(() => {
      this.fresh(onEmpty);
      this.onExit = onExit;
      this.onHalt = onHalt;
      this.onDiskError = onDiskError;
      this.paused = true;
    });
  }

  pause(): Promise<void> {
    return this.withGuest(() => this.stand(true));
  }

  resume(): Promise<void> {
    return this.withGuest(() => {
      if (this.frozen) throw new FalconError('GUEST_PROTECTED', 'the guest is frozen');
      this.stand(false);
    });
  }

  dirtyStart(): Promise<void> {
    return this.withGuest(() => {
      if (this.logging) throw new FalconError('GUEST_WRONG_STATE', 'the dirty log is on');
      this.world.collecting(this.ramPath!);
      this.logging = true;
      this.world.logDirty(true);
    });
  }

  dirtyStop(): Promise<void> {
    return this.withGuest(() => {
      this.logging = false;
      this.world.logDirty(false);
    });
  }

  dirtyCollect(path: string): Promise<{ pages: number }> {
    return this.withGuest(() => {
      if (!this.logging) throw new FalconError('GUEST_WRONG_STATE', 'the dirty log is off');
      this.world.collecting(this.ramPath!);
      const { pages, set } = this.world.takeDirty();
      writeFileSync(path, set);
      return { pages };
    });
  }

  saveState(path: string): Promise<{ bytes: number }> {
    return this.stopped(() => {
      writeFileSync(path, this.world.faults().deviceRemoved ? new Uint8Array(deviceCountAt + 1) : '');
      this.world.captured(this.image()!);
      return { bytes: 0 };
    });
  }

  loadState(path: string): Promise<{ bytes: number }> {
    return this.stopped(() => {
      this.deviceState = this.readState(path);
      this.world.loaded();
      return { bytes: 0 };
    });
  }

  testState(path: string): Promise<void> {
    return this.stopped(() => void this.readState(path));
  }

  restartRings(): Promise<void> {
    return this.stopped(() => undefined);
  }

  private readState(path: string): Uint8Array {
    const state = readFileSync(path);
    if (this.world.faults().loadsFail || state[deviceCountAt] === 0)
      throw new FalconError('GUEST_STATE_INVALID', 'it is of another machine');
    return state;
  }

  private terminate(): void {
    if (this.ramPath !== null) this.world.ends(this.halted || this.frozen);
    this.empty();
  }

  private fresh(onEmpty: () => void): void {
    this.terminate();
    this.devices.start();
    onEmpty();
    this.ramPath = this.world.ramPath();
    this.world.startGuest(this.ramPath, this.world.pages, this.random.uint32());
    for (const place of this.disks) this.world.attachDisk(place);
  }

  private empty(): void {
    this.world.stopGuest();
    this.devices.end();
    if (this.ramPath !== null) rmSync(this.ramPath);
    this.ramPath = null;
    this.onExit = this.mark = this.survival.orphan = this.pausedFiles = this.runsAtNs = null;
    this.paused = this.frozen = this.halted = false;
    this.offAtNs = null;
    this.throttled = 0;
    this.world.loaded();
    this.logging = false;
    this.readyAtNs = null;
  }

  private stand(still: boolean): void {
    if (this.halted) throw new FalconError('GUEST_WRONG_STATE', 'the guest has halted');
    if (!still && this.paused) this.world.goesOn(() => this.image()!);
    if (still && !this.paused) this.world.stands(() => this.image()!);
    if (!still) this.pausedFiles = null;
    this.paused = still;
    this.world.runGuest(!still);
  }

  private stopped<T>(work: () => T): Promise<T> {
    return this.withGuest(() => {
      if (!this.paused) throw new FalconError('GUEST_WRONG_STATE', 'the guest is not paused');
      return work();
    });
  }

  private withGuest<T>(work: () => T): Promise<T> {
    return this.later(() => {
      if (this.ramPath === null) throw new FalconError('GUEST_WRONG_STATE', 'no guest runs');
      return work();
    });
  }

  /** One after the other, most of them at once, some only after a while. */
  private later<T>(work: () => T): Promise<T> {
    const before = this.deeds.at(-1)?.dueNs ?? 0;
    const delayNs = this.random.chance(0.3) ? this.random.below(4) * nsPerMs : 0;
    const dueNs = Math.max(before, this.world.nowNs + delayNs);
    return new Promise((resolve, reject) => {
      const run = (): void => {
        try {
          resolve(work());
        } catch (error) {
          reject(error instanceof Error ? error : new Error(String(error)));
        }
      };
      this.deeds.push({ dueNs, run });
    });
  }
}
