/**
 * Keeps this member's disk note: which member served last, and what the local disks hold. The rules are in
 * src/guest/disk-origin.ts. Changes are stored in the background. A change that other members rely on is
 * reported only once it is on disk.
 */
import type { Milliseconds, NodeId } from '../../consensus/types.js';
import { compareTerms, learnNote } from '../../guest/disk-origin.js';
import { decideDisruption, type RecordDisruption, type RevokeReason } from '../../guest/disruptions.js';
import { majorityOf } from '../../guest/protection.js';
import { bounds } from '../../lib/bounds.js';
import type { DiskContent, DiskPlace } from '../../lib/disks.js';
import { messageOf } from '../../lib/errors.js';
import type {
  CheckpointFiles,
  DiskNote,
  DiskNotes,
  FileState,
  GuestWrites,
  IntentFiles,
} from '../../ports/disk-notes.js';
import type { DiskHistory } from '../../wire/disk-history.js';
import type { GuestReport } from '../../wire/engine-mail.js';
import type { Op, View } from '../../wire/viewstamp.js';
import type { Peers } from '../members/peers.js';
import { StoreJob, type StoreJobPorts } from '../store-job.js';

export interface DiskRecordOptions {
  readonly self: NodeId;
  readonly members: readonly NodeId[];
  /** The last op of this replica's log at startup. */
  readonly recoveredOp: Op;
}

export interface DiskRecordPorts extends StoreJobPorts {
  readonly peers: Pick<Peers, 'reports' | 'report'>;
  /** Called when the other members must learn of a change in who served last, or in the disks' state. */
  sendReport(): void;
  /** Whether the log names this member's disks as able to boot the VM. */
  isBootable(): boolean;
  readonly recordDisruption: RecordDisruption;
}

export class DiskRecord {
  private readonly options: DiskRecordOptions;
  private readonly notes: DiskNotes;
  private readonly ports: DiskRecordPorts;
  private readonly job: StoreJob;
  /**
   * The disk note (which member served last, and what the local disks hold) with all changes, stored or not.
   * `servedOp` changes too often to be written each time.
   */
  private latest: DiskNote;
  /** Which member served last, and what the local disks hold, as reported to the other members. */
  private current: DiskNote;
  /** Counts the changes that need storing (`made`), and those that are on disk (`stored`). */
  private readonly changes = { made: 0, stored: 0 };
  /** When a resync may last have copied pages that the guest had not written. The last process may have had one until now. */
  copiedAt: number;
  private refreshAt: Milliseconds = 0;
  /** The disks have been in sync at some time since this process started. */
  private synced = false;
  private applying = false;
  private lastPulse = { at: -Infinity, op: 0, progressAt: -Infinity };

  constructor(options: DiskRecordOptions, notes: DiskNotes, ports: DiskRecordPorts) {
    this.options = options;
    this.notes = notes;
    this.ports = ports;
    this.job = new StoreJob('DISK_FAILED: the disk note cannot be stored', ports);
    this.current = this.latest = notes.note;
    this.copiedAt = notes.now();
    if (notes.note.content === 'outdated') this.warnOutdated();
  }

  get note(): DiskNote {
    return this.current;
  }

  /**
   * The state of the disks as reported to other members. It is `partial` while staged pages are applied, so
   * that the VM never boots from disks that are being written.
   */
  get content(): DiskContent {
    return this.applying ? 'partial' : this.note.content;
  }

  get files(): CheckpointFiles {
    return this.notes.files;
  }

  get intents(): IntentFiles {
    return this.notes.crashRecord.intents;
  }

  /** Merges a peer's record of which member served last, and up to which op, into the local one. */
  onReport(report: GuestReport): void {
    const { self, recoveredOp } = this.options;
    const before = this.latest;
    const note = learnNote(before, report, self, recoveredOp, this.synced);
    if (note === before) return;
    if (note.content !== before.content && this.mayRevoke({ cause: 'rolled-back' })) this.warnOutdated();
    const progress = compareTerms(note, before) === 0 && note.behind === before.behind;
    if (progress && note.server !== self) this.advance(note.servedOp);
    else this.write(note);
  }

  /** Records that this member's guest serves in `view`. Called on its primary, before the guest serves. */
  claim(view: View): void {
    if (this.servesIn(view, this.latest) || this.latest.servedView > view) return;
    const served = { ...this.nextTerm(view), server: this.options.self, chosen: false };
    this.synced = true;
    this.write({ ...served, content: 'whole', levelAt: this.notes.now(), behind: false });
  }

  /**
   * Records that this member has served up to `op`, in memory only. Its log is on disk up to `op`, and would
   * prove that after a crash.
   */
  served(view: View, op: Op): void {
    if (this.isProgress(view, op)) this.advance(op);
  }

  /**
   * Stores on disk that this member has served up to `op`. With `durability: memory`, the log cannot prove
   * that after a crash.
   */
  noteServed(view: View, op: Op): void {
    if (this.isProgress(view, op)) this.write({ servedOp: op });
  }

  /** Whether a majority has stored that this replica serves in `view`. */
  isKnown(view: View): boolean {
    return this.servesIn(view) && this.isOnMajority();
  }

  /** Whether a majority has stored this replica's record of who served last, not counting `without`. */
  isOnMajority(without?: NodeId): boolean {
    const { members } = this.options;
    const same = [...this.ports.peers.reports].filter(
      ([node, report]) => node !== without && members.includes(node) && compareTerms(report, this.note) === 0,
    );
    return same.length + 1 >= majorityOf(members.length);
  }

  /**
   * Records an operator's choice to continue the VM from the disks of `server`. Returns the reason for a
   * refusal; null: done.
   */
  choose(server: NodeId, view: View): string | null {
    const { note } = this;
    const content = server === this.options.self ? note.content : this.ports.peers.report(server).disks;
    if (content === 'partial' || (content === 'empty' && note.servedView > 0))
      return 'its disks are not consistent';
    if (this.job.failing) return 'the choice cannot be stored';
    const choice = { ...this.nextTerm(view), server, chosen: true };
    // Report the choice before it is stored, or the VM could boot from other disks meanwhile. That is safe,
    // because no guest serves before a later record of who serves is stored.
    this.current = { ...note, ...choice };
    this.write(choice);
    this.ports.sendReport();
    return null;
  }

  /**
   * Called before a resync to a member without a guest. Marks the disks as partial unless they are
   * consistent. Resolves to false if that mark cannot be stored, and the disks must then not be written.
   */
  async beginInitialSync(): Promise<boolean> {
    return this.latest.content === 'whole' || this.markPartial();
  }

  /**
   * Returns where a resync writes, after `beginInitialSync`. Data for consistent disks is staged, so that they stay
   * consistent until all of it has arrived. Partial disks are written in place.
   */
  placesForInitialSync(places: readonly DiskPlace[]): readonly DiskPlace[] {
    return this.isStoredAs('partial') ? places.map((place) => ({ ...place, beside: '' })) : places;
  }

  /** Called when a resync cannot stage its pages. Disks that are marked as partial are written in place. */
  stagingFailed(isFull: boolean): void {
    this.invalidate({ cause: 'staging-failed', isFull, isBootable: this.ports.isBootable() });
  }

  /** Marks the disks as outdated if an image has been written since its paused guest recorded `paused`. */
  checkUnedited(paused: readonly FileState[]): void {
    if (this.latest.content !== 'whole' || !this.notes.isEditedSince(paused)) return;
    if (this.mayRevoke({ cause: 'images-changed', change: 'edited' })) this.write({ content: 'outdated' });
  }

  /**
   * Called before staged pages are applied to the disks. `atomic`: a power failure cannot leave them torn.
   * Resolves to false if the disks must first be marked as partial, and that mark cannot be stored.
   */
  async beginApply(atomic: boolean): Promise<boolean> {
    this.applying = atomic;
    return (atomic && this.latest.content !== 'partial') || this.markPartial();
  }

  /** Ends an atomic apply of staged pages, if one is running. An abort leaves the disks inconsistent. */
  endApply(complete: boolean): void {
    if (complete) this.applying = false;
    else if (this.applying) this.invalidate({ cause: 'resync' });
  }

  /**
   * Records that the disks are in sync with the primary's, and fsynced. `comparedAll`: the resync compared
   * the entire disks, not only the extents that were known to have changed. `isExact`: it compared only
   * pages that a guest had written.
   *
   * Resolves to whether the stored record of the disks' state allows a boot from these disks. Usually it did
   * before, and then this does not wait for the write.
   */
  async markInSync(comparedAll = false, isExact = false): Promise<boolean> {
    const now = this.notes.now();
    const { behind = false, levelAt } = this.note;
    const wasBootable = this.note.content === 'whole' && !behind && levelAt > 0;
    this.synced = true;
    this.applying = false;
    if (!isExact) this.copiedAt = now;
    this.write({ content: 'whole', levelAt: now, behind: false, ...(comparedAll ? { equalAt: now } : {}) });
    return wasBootable || this.flush();
  }

  /** Records that a comparison of the entire disks, which began at that time, has found them equal to the others'. */
  foundEqual(at = this.notes.now()): void {
    this.write({ equalAt: Math.max(at, this.latest.equalAt) });
  }

  /**
   * Rewrites the record of the disks' state periodically, so that an image modified much later than that
   * record can be recognised as replaced from outside.
   * `inSync`: the local guest has all state that clients have seen.
   * `commitOp`: the op up to which the in-sync set of `view` has the log.
   */
  refresh(now: Milliseconds, inSync: boolean, view: View, commitOp: Op): void {
    this.store();
    if (now < this.refreshAt || this.note.content === 'partial') return;
    this.refreshAt = now + bounds.diskNoteEveryMs;
    const served = this.isProgress(view, commitOp);
    this.write({ ...(inSync && { levelAt: this.notes.now() }), ...(served && { servedOp: commitOp }) });
  }

  /**
   * Records that this replica is running. That happens once per report interval while `servedOp` advances,
   * and less often otherwise.
   */
  beat(now: Milliseconds, reportIntervalMs: Milliseconds, writes: GuestWrites): void {
    const { servedOp } = this.note;
    const { at, op, progressAt } = this.lastPulse;
    const progresses = servedOp !== op;
    if (now < (progresses ? progressAt + reportIntervalMs : at + bounds.diskPulseMs)) return;
    this.lastPulse = { at: now, op: servedOp, progressAt: progresses ? now : progressAt };
    this.notes.beat(this.note, writes);
  }

  /** Stores the disks' state and change history, at a clean stop. `history` is null on a witness. */
  async seal(history: DiskHistory | null): Promise<void> {
    await this.job.idle();
    try {
      await this.notes.write(this.latest);
      if (history !== null && this.latest.content === 'whole') await this.notes.seal(history);
    } catch (error) {
      this.ports.log('warn', `the next resync compares the whole disks: ${messageOf(error)}`);
    }
  }

  servesIn(view: View, { servedView, server, chosen } = this.note): boolean {
    return servedView === view && server === this.options.self && !chosen;
  }

  private nextTerm(view: View): Pick<DiskNote, 'servedView' | 'count' | 'servedOp'> {
    const { servedView, count } = this.latest;
    return { servedView: view, count: servedView === view ? count + 1 : 0, servedOp: 0 };
  }

  /** Marks the disks as inconsistent. */
  private invalidate(reason: RevokeReason): void {
    const { content } = this.latest;
    if (content === 'whole' && !this.mayRevoke(reason)) return;
    this.applying = false;
    if (content !== 'partial') this.write({ content: 'partial' });
  }

  private mayRevoke(reason: RevokeReason): boolean {
    return decideDisruption({ act: 'revoke-disks', reason }, this.ports.recordDisruption);
  }

  private warnOutdated(): void {
    this.ports.log(
      'error',
      'the local disks are outdated: the cluster recorded other images, or another generation',
    );
  }

  private isProgress(view: View, op: Op): boolean {
    return this.servesIn(view, this.latest) && op > this.latest.servedOp;
  }

  private isStoredAs(content: DiskContent): boolean {
    return this.latest.content === content && this.notes.note.content === content;
  }

  /**
   * Stores that the disks are partial. If that fails, the caller writes nothing to them, so their previous
   * state is recorded again.
   */
  private async markPartial(): Promise<boolean> {
    const { content } = this.latest;
    this.invalidate({ cause: 'resync' });
    if (await this.flush()) return true;
    this.write({ content });
    return false;
  }

  /** Resolves to whether all changes are stored. */
  private async flush(): Promise<boolean> {
    const { made } = this.changes;
    this.job.retryNow();
    this.store();
    await this.job.idle();
    return this.changes.stored >= made;
  }

  /** Updates `servedOp` in memory only. Once a member is recorded as serving, its progress needs no write. */
  private advance(servedOp: Op): void {
    this.latest = { ...this.latest, servedOp };
    if (compareTerms(this.latest, this.current) === 0) this.current = { ...this.current, servedOp };
  }

  private write(change: Partial<DiskNote>): void {
    this.latest = { ...this.latest, ...change };
    this.current = withDefectsOf(this.current, this.latest);
    this.changes.made++;
    this.store();
  }

  private store(): void {
    const { latest, changes } = this;
    const { made } = changes;
    if (changes.stored === made) return;
    this.job.attempt(
      () => this.notes.write(latest),
      () => {
        changes.stored = made;
        this.current = withDefectsOf(withNewerTerm(latest, this.current), this.latest);
        this.store();
        this.ports.sendReport();
      },
    );
  }
}

/**
 * Copies into `note` any finding that the disks are unusable or behind. Such a finding takes effect before it
 * is stored.
 */
function withDefectsOf(note: DiskNote, { content, behind }: DiskNote): DiskNote {
  return { ...note, ...(content !== 'whole' && { content }), ...(behind === true && { behind }) };
}

function withNewerTerm(note: DiskNote, other: DiskNote): DiskNote {
  const { servedView, count, servedOp, server, chosen } = other;
  const order = compareTerms(other, note) || servedOp - note.servedOp;
  return order > 0 ? { ...note, servedView, count, servedOp, server, chosen } : note;
}
