/**
 * Runs commands to the guest one at a time, in the order of their requests. For example, a resume must not
 * overtake a pause in progress. Every collection of the dirty log also passes through this queue, so that no
 * write is missed during the life of a hypervisor process.
 */
import type { NodeId } from '../../consensus/types.js';
import { DiskGenerations } from '../../guest/generations.js';
import { mebibyte } from '../../lib/disks.js';
import { messageOf } from '../../lib/errors.js';
import type { DataPlane } from '../../ports/data-plane.js';
import type { GuestCallbacks, GuestRunner } from '../../ports/guest.js';
import type { StreamCommands } from '../../ports/stream.js';
import { lanes } from '../../backups/session-queue.js';
import type { SessionId } from '../../wire/transfer-messages.js';
import type { Op } from '../../wire/viewstamp.js';
import { DurableGenerations } from './durable-generations.js';
import { StreamCalls } from './stream-calls.js';
import type { EnginePorts, TransferFiles } from '../types.js';

/** The pending results of pausing the guest for a checkpoint, in the order in which they arrive. */
export interface Freeze {
  readonly session: SessionId;
  readonly paused: Promise<void>;
  /** The number of pages that the guest had dirtied by the pause. */
  readonly collected: Promise<number>;
  readonly saved: Promise<unknown>;
}

export interface QueuePorts extends Pick<EnginePorts, 'guest' | 'disks' | 'log'> {
  readonly plane: Pick<
    DataPlane,
    'progress' | `transfer${'Collecting' | 'Collected' | 'Forget' | 'Rebase'}`
  > &
    Omit<StreamCommands, 'streamDrop' | 'streamCover' | 'repairRefuse'>;
  /** Called when the guest cannot be resumed. */
  stuck(): void;
}

/**
 * The number of dirty-log files, which are used in rotation. A session collects at most twice before the data
 * plane has read those files and answered. The same holds for `falcon backup`.
 */
export const dirtyFiles = 2 * (lanes.length + 1);

export class GuestQueue {
  /**
   * Each peer's common base: the op of the last checkpoint at which its guest equalled the local one. Every
   * change since then is tracked.
   */
  readonly bases = new Map<NodeId, Op>();
  /** null: this member has no disks. */
  readonly generations: DiskGenerations | null = null;
  readonly durable: DurableGenerations | null = null;
  readonly stream: StreamCalls;
  private readonly ports: QueuePorts;
  private readonly dirtyPath: TransferFiles['dirty'];
  private readonly replicated: () => boolean;
  private logging = false;
  private hasGranted = false;
  private collections = 0;
  private finished = 0;
  /** The total of dirty pages in all collections, and each peer's `allChanged` at its last checkpoint. */
  private changed = 0;
  private readonly changedAtCheckpoint = new Map<NodeId, number>();
  private last: Promise<void> = Promise.resolve();
  private queued = 0;

  /** `replicated`: returns whether another member can run the guest. */
  constructor(ports: QueuePorts, dirtyPath: TransferFiles['dirty'], replicated: () => boolean) {
    this.ports = ports;
    this.stream = new StreamCalls(ports.plane);
    this.dirtyPath = dirtyPath;
    this.replicated = replicated;
    const { disks, guest } = ports;
    if (disks === null || guest === null) return;
    this.generations = new DiskGenerations(guest.disks.map(({ bytes }) => bytes / mebibyte));
    const history = disks.sealed ?? disks.crashRecord.recovered;
    if (history !== null) this.generations.adopt(history);
    this.durable = new DurableGenerations(this.generations, disks.crashRecord, ports.log);
  }

  get busy(): boolean {
    return this.queued > 0;
  }

  /** Settles when all work that has been enqueued so far is done. */
  get drained(): Promise<void> {
    return this.last;
  }

  /** Whether QEMU's dirty log is on. */
  get tracking(): boolean {
    return this.logging;
  }

  /** The number of completed collections of the dirty log. */
  get collected(): number {
    return this.finished;
  }

  enqueue(work: (guest: GuestRunner) => Promise<void>): void {
    const { guest } = this.ports;
    if (guest === null) return;
    this.queued++;
    this.last = this.last
      .then(() => work(guest))
      .catch((error: unknown) => this.ports.log('warn', messageOf(error)))
      .finally(() => this.queued--);
  }

  /**
   * Forgets the checkpoints shared with peers, so that nothing is assumed about what any peer's memory shares
   * with this guest's.
   */
  forgetBases(): void {
    this.bases.clear();
    this.hasGranted = false;
    this.ports.plane.transferForget(null);
  }

  /** Makes the peer's next resync start from this streamed checkpoint, not from that of its last resync. */
  rebase(peer: NodeId, epoch: number): void {
    this.bases.delete(peer);
    this.ports.plane.transferRebase(peer, epoch);
  }

  /** Called before the data plane is allowed to repair a backup from the local guest. */
  grantsRepairs(): void {
    this.hasGranted = true;
  }

  /** Ends the hypervisor ahead of the queued commands, which would wait for ever if it hangs. */
  kill(): void {
    this.ports.guest?.stop().catch((error: unknown) => this.ports.log('warn', messageOf(error)));
  }

  // ---- to be called only from enqueued work

  async start(guest: GuestRunner, callbacks: GuestCallbacks): Promise<void> {
    await this.replace(guest, () => {
      this.logging = this.needsLog;
      return guest.start(callbacks, this.logging);
    });
  }

  async resumeAdopted(guest: GuestRunner): Promise<void> {
    this.durable?.closeGap();
    try {
      if (this.needsLog) await this.collect(guest, 0);
    } finally {
      await this.resume(guest);
    }
  }

  /** Pauses the guest and records its last writes, but leaves it for the next daemon to adopt. */
  async leave(guest: GuestRunner): Promise<void> {
    await this.closeLog(guest, () => this.generations?.forget());
    this.durable?.closeGap();
  }

  async prepare(guest: GuestRunner, callbacks: GuestCallbacks, inherits = false): Promise<void> {
    this.forgetBases();
    await this.replace(guest, () => guest.prepare(callbacks, inherits));
  }

  async stop(guest: GuestRunner): Promise<void> {
    await this.replace(guest, () => guest.stop());
  }

  /** Freezes the guest after a fault. Its dirty log is no longer trusted. */
  async quarantine(guest: GuestRunner): Promise<void> {
    this.logging = false;
    this.generations?.forget();
    await guest.freeze();
  }

  /** Turns the dirty log off, because a migration needs it for itself. The next session turns it on again. */
  async untrack(guest: GuestRunner): Promise<void> {
    if (!this.logging) return;
    this.logging = false;
    this.generations?.forget();
    this.forgetBases();
    await this.stream.quiesce();
    await guest.dirtyStop();
  }

  /**
   * Grows a disk. The dirty log restarts with the new size while the guest is paused. No session may be
   * running.
   */
  async growDisk(guest: GuestRunner, name: string, bytes: number): Promise<void> {
    const { logging } = this;
    this.forgetBases();
    await this.closeLog(guest, () => this.generations?.forget());
    try {
      if (logging) await guest.dirtyStop();
      const { zeroed } = await guest.growDisk(name, bytes);
      const disk = guest.disks.findIndex((one) => one.name === name);
      this.generations?.grow(disk, bytes / mebibyte, zeroed);
    } finally {
      if (logging) await this.collect(guest, 0).finally(() => this.resume(guest));
    }
  }

  /**
   * Collects the dirty log, and passes it to the data plane. Returns the number of pages dirtied since the
   * last collection, or 0 if this call turns the log on.
   */
  async collect(guest: GuestRunner, session: SessionId): Promise<number> {
    try {
      if (!this.logging) {
        await guest.dirtyStart();
        this.logging = true;
        return 0;
      }
      this.ports.plane.transferCollecting();
      // A repair must learn of the collection before QEMU makes it.
      if (this.hasGranted) await this.stream.flush();
      const { file, pages } = await this.takeLog(guest);
      this.changed += pages;
      this.ports.plane.transferCollected(session, file);
      return pages;
    } catch (error) {
      // QEMU may have cleared its log despite the error. These changes would then be lost, so no resync can
      // start from an earlier checkpoint or disk generation.
      this.generations?.forget();
      this.forgetBases();
      throw error;
    }
  }

  /**
   * Pauses the guest, collects its dirty log and saves its device state. The three commands are issued
   * together, since the guest executes them in order. The collected pages are recorded even if the session is
   * aborted meanwhile.
   */
  freeze(guest: GuestRunner, session: SessionId, stateFile: string): Freeze {
    // An aborted session awaits none of these promises, so their rejections must be marked as handled.
    const asked = <T>(answer: Promise<T>): Promise<T> => {
      answer.catch(() => undefined);
      return answer;
    };
    const paused = asked(guest.pause());
    const collected = asked(this.collect(guest, session));
    // QEMU has one file for its dirty log, so another session must not collect before this collection is
    // done.
    const settled = paused.finally(() => collected.catch(() => undefined));
    return { session, paused: asked(settled), collected, saved: asked(guest.saveState(stateFile)) };
  }

  /** Records that a checkpoint for the peer is being taken now. */
  recordCheckpoint(peer: NodeId): void {
    this.changedAtCheckpoint.set(peer, this.allChanged);
  }

  /** Returns an upper bound on the pages that were dirtied and collected since the peer's last checkpoint. */
  changedSince(peer: NodeId): number {
    return this.allChanged - (this.changedAtCheckpoint.get(peer) ?? 0);
  }

  async resume(guest: GuestRunner): Promise<void> {
    try {
      await guest.resume().catch(() => guest.resume());
    } catch (error) {
      this.ports.stuck();
      throw error;
    }
  }

  /**
   * Whether the dirty log must be on from the guest's first instruction. An unreplicated VM needs it only if
   * it has disk generations, for incremental `falcon backup`.
   */
  private get needsLog(): boolean {
    return this.generations !== null && (this.replicated() || this.generations.lineage.length > 0);
  }

  private get allChanged(): number {
    return this.changed + this.ports.plane.progress().stream.totals.pages;
  }

  private async takeLog(guest: GuestRunner): Promise<{ file: string; pages: number }> {
    const file = this.dirtyPath(this.collections++ % dirtyFiles);
    const { pages } = await guest.dirtyCollect(file);
    this.finished++;
    const { disks } = this.ports;
    const diskBytes = guest.disks.reduce((sum, { bytes }) => sum + bytes, 0);
    if (disks !== null) this.generations?.written(disks.files.dirtyExtents(file, guest.ramBytes, diskBytes));
    return { file, pages };
  }

  /**
   * Runs `end`, which stops the current hypervisor process. If that process has crashed or hangs, the write
   * intents (extents recorded before each write) bound the writes that it has not reported.
   */
  private async replace(guest: GuestRunner, end: () => Promise<void>): Promise<void> {
    await this.closeLog(guest, () => this.durable?.lostWrites());
    try {
      await end();
    } finally {
      this.durable?.closeGap();
    }
  }

  /** Pauses the guest and records its last writes. Calls `onLost` if they cannot be collected. */
  private async closeLog(guest: GuestRunner, onLost: () => void): Promise<void> {
    const { logging, generations } = this;
    this.logging = false;
    if (!logging || generations === null) return this.stream.quiesce();
    try {
      await guest.quiesce();
      await this.takeLog(guest);
    } catch (error) {
      onLost();
      this.ports.log('info', `the guest's last writes to its disks were not reported: ${messageOf(error)}`);
    }
    await this.stream.quiesce();
  }
}
