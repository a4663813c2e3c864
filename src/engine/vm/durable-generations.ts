/**
 * Lets the disk generations (src/guest/generations.ts) survive a crash of QEMU, the daemon or the host.
 *
 * Every writer records a write intent before it writes to a disk (native/vm/rings/intent_layout.h). The
 * generations are stored periodically, with the time up to which they include every write. After a crash, the
 * intents since that time cover all writes that the stored generations lack.
 */
import type { Milliseconds } from '../../consensus/types.js';
import { commonGeneration, type DiskGenerations } from '../../guest/generations.js';
import { messageOf } from '../../lib/errors.js';
import type { CrashRecord } from '../../ports/disk-notes.js';
import type { DiskHistory } from '../../wire/disk-history.js';
import type { EnginePorts } from '../types.js';

interface Snapshot {
  readonly history: DiskHistory;
  readonly knownUntil: Milliseconds;
  readonly takenAt: Milliseconds;
}

export class DurableGenerations {
  private readonly generations: DiskGenerations;
  private readonly record: CrashRecord;
  private readonly log: EnginePorts['log'];
  /** Every write that began before this time has completed, and is included in the generations. */
  private knownUntil: Milliseconds;
  /** A QEMU process has made writes that it has not reported. */
  private hasGap: boolean;
  /** A snapshot of the disk generations, which is stored once the images contain all writes that it lists. */
  private waiting: Snapshot | null = null;
  /** The snapshot of the generations that is stored for crash recovery, or may be if its write failed. */
  private stored: Snapshot | null = null;
  private isStoring = false;
  private isDropping = false;
  private hasFailed = false;
  private retryAt: Milliseconds = -Infinity;

  constructor(generations: DiskGenerations, record: CrashRecord, log: EnginePorts['log']) {
    this.generations = generations;
    this.record = record;
    this.log = log;
    this.knownUntil = record.incompleteSince ?? 0;
    this.hasGap = record.incompleteSince !== null;
  }

  /** Records that every write that began before `at` has completed, and is included in the generations. */
  reportedUntil(at: Milliseconds): void {
    if (!this.hasGap) this.knownUntil = Math.max(this.knownUntil, at);
  }

  /** Called when QEMU's dirty log is lost. `closeGap` must follow before the generations are used. */
  lostWrites(): void {
    this.hasGap = true;
  }

  /**
   * Adds the unreported writes from the write intents (extents recorded before each write). The QEMU that
   * made them must have exited, or be paused.
   */
  closeGap(): void {
    const { generations } = this;
    if (!this.hasGap) return;
    this.hasGap = false;
    const intended = this.record.intendedSince(this.knownUntil, generations.sizes);
    if (intended !== null) return generations.written(intended);
    generations.forget();
    this.log('info', 'the next resync compares the whole disks: their write intents are void');
  }

  /**
   * Called instead of `tick` while a checkpoint is applied. The generations are unknown then, and an earlier
   * snapshot would lack the checkpoint's writes.
   */
  applying(): void {
    this.waiting = null;
  }

  /**
   * `isConsistent`: the disks are consistent. `writtenUntil`: the images contain every streamed checkpoint
   * that was reported before this time.
   */
  tick(now: Milliseconds, isConsistent: boolean, writtenUntil: Milliseconds): void {
    const { stored, waiting } = this;
    const isCurrent = ({ history }: Snapshot): boolean =>
      isConsistent && commonGeneration(history.lineage, this.generations.lineage) > 0;
    if (this.isDropping || now < this.retryAt) return;
    // The generations are forgotten when the disks' contents are uncertain. The stored record must then go
    // too.
    if (stored !== null && !isCurrent(stored)) return void this.drop(now);
    if (waiting !== null && !isCurrent(waiting)) this.waiting = null;
    else if (waiting !== null && writtenUntil > waiting.takenAt) void this.store(waiting);
    else if (waiting === null && isConsistent && this.isDue(now))
      this.waiting = { history: this.generations.export(0), knownUntil: this.knownUntil, takenAt: now };
  }

  private isDue(now: Milliseconds): boolean {
    const { stored, generations } = this;
    if (this.isStoring || generations.lineage.length === 0) return false;
    if (stored?.history.sizes !== generations.sizes) return true;
    const isNewer = stored.history.lineage !== generations.lineage || stored.knownUntil !== this.knownUntil;
    return (isNewer || this.hasFailed) && now >= stored.takenAt + this.record.storeEveryMs;
  }

  private async store(snapshot: Snapshot): Promise<void> {
    this.waiting = null;
    this.stored = snapshot;
    this.isStoring = true;
    try {
      await this.record.store(snapshot.history, snapshot.knownUntil);
      this.hasFailed = false;
    } catch (error) {
      // An older record remains valid, so a crash only costs a longer comparison.
      if (!this.hasFailed) this.log('info', `the disks' history cannot be stored: ${messageOf(error)}`);
      this.hasFailed = true;
    }
    this.isStoring = false;
  }

  private async drop(now: Milliseconds): Promise<void> {
    this.waiting = null;
    this.isDropping = true;
    try {
      await this.record.drop();
      this.stored = null;
    } catch (error) {
      this.log('warn', `DISK_FAILED: the disks' history cannot be removed: ${messageOf(error)}`);
      this.retryAt = now + this.record.storeEveryMs;
    }
    this.isDropping = false;
  }
}
