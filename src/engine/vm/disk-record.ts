/**
 * Keeps this member's note on the VM's disks: who served last, and what the disks here hold. The rules are in src/guest/disk-origin.ts.
 * Changes are stored in the background. What others rely on is reported only once it is on disk.
 */
import type { Milliseconds, NodeId } from '../../consensus/types.js';
import { compareTerms, learnNote } from '../../guest/disk-origin.js';
import { majorityOf } from '../../guest/protection.js';
import { bounds } from '../../lib/bounds.js';
import type { DiskContent, DiskPlace } from '../../lib/disks.js';
import { messageOf } from '../../lib/errors.js';
import type {
  CheckpointFiles,
  DiskNote,
  DiskNotes,
  GuestWrites,
  IntentFiles,
} from '../../ports/disk-notes.js';
import type { DiskHistory } from '../../wire/disk-history.js';
import type { GuestReport } from '../../wire/engine-mail.js';
import type { Op, View } from '../../wire/viewstamp.js';
import type { Peers } from '../members/peers.js';
import { StoreJob } from '../store-job.js';
import type { StoreJobPorts } from '../store-job.js';

export interface DiskRecordOptions {
  readonly self: NodeId;
  readonly members: readonly NodeId[];
  /** Where this replica's log ended when it started. */
  readonly recoveredOp: Op;
}

export interface DiskRecordPorts extends StoreJobPorts {
  readonly peers: Pick<Peers, 'reports' | 'report'>;
  /** Something that others have to hear of has been noted. */
  sendReport(): void;
}

export class DiskRecord {
  private readonly options: DiskRecordOptions;
  private readonly notes: DiskNotes;
  private readonly ports: DiskRecordPorts;
  private readonly job: StoreJob;
  /** With all changes. `servedOp` moves too fast to be written each time. */
  private latest: DiskNote;
  /** As it is reported. */
  private current: DiskNote;
  /** Changes that have to be stored, and how many of them are. */
  private readonly changes = { made: 0, stored: 0 };
  private refreshAt: Milliseconds = 0;
  /** The disks have been in sync since this process started. */
  private synced = false;
  private applying = false;
  private lastPulse = { at: -Infinity, op: 0, progressAt: -Infinity };

  constructor(options: DiskRecordOptions, notes: DiskNotes, ports: DiskRecordPorts) {
    this.options = options;
    this.notes = notes;
    this.ports = ports;
    this.job = new StoreJob('DISK_FAILED: nothing can be noted', ports);
    this.current = this.latest = notes.note;
    if (notes.note.content === 'outdated') this.warnOutdated();
  }

  get note(): DiskNote {
    return this.current;
  }

  /** As other members are to take it: nobody boots from disks that are being written. */
  get content(): DiskContent {
    return this.applying ? 'partial' : this.note.content;
  }

  get files(): CheckpointFiles {
    return this.notes.files;
  }

  get intents(): IntentFiles {
    return this.notes.crashRecord.intents;
  }

  /** A member has said what it has noted. */
  onReport(report: GuestReport): void {
    const { self, recoveredOp } = this.options;
    const before = this.latest;
    const note = learnNote(before, report, self, recoveredOp, this.synced);
    if (note === before) return;
    if (note.content !== before.content) this.warnOutdated();
    const progress = compareTerms(note, before) === 0 && note.behind === before.behind;
    if (progress && note.server !== self) this.advance(note.servedOp);
    else this.write(note);
  }

  /** This replica leads `view`, and its guest is about to serve. */
  claim(view: View): void {
    if (this.servesIn(view, this.latest) || this.latest.servedView > view) return;
    const served = { ...this.nextOf(view), server: this.options.self, chosen: false };
    this.synced = true;
    this.write({ ...served, content: 'whole', levelAt: this.notes.now(), behind: false });
  }

  /** This member's storage would prove after a crash that it has served up to `op`: its log is on disk so far. */
  served(view: View, op: Op): void {
    if (this.isProgress(view, op)) this.advance(op);
  }

  /** The same with `durability: memory`, where only the note can prove it. */
  noteServed(view: View, op: Op): void {
    if (this.isProgress(view, op)) this.write({ servedOp: op });
  }

  /** A majority has noted that this replica serves in `view`. */
  isKnown(view: View): boolean {
    return this.servesIn(view) && this.isOnMajority();
  }

  /** A majority has stored this replica's note, not counting `without`. */
  isOnMajority(without?: NodeId): boolean {
    const { members } = this.options;
    const same = [...this.ports.peers.reports].filter(
      ([node, report]) => node !== without && members.includes(node) && compareTerms(report, this.note) === 0,
    );
    return same.length + 1 >= majorityOf(members.length);
  }

  /** An operator says that the VM goes on with the disks of this member. Returns why not; null: it does. */
  choose(server: NodeId, view: View): string | null {
    const { note } = this;
    const content = server === this.options.self ? note.content : this.ports.peers.report(server).disks;
    if (content === 'partial' || (content === 'empty' && note.servedView > 0))
      return 'its disks are not consistent';
    if (this.job.failing) return 'the choice cannot be stored';
    const choice = { ...this.nextOf(view), server, chosen: true };
    // At once, or other disks could boot meanwhile. No guest serves before a later note is stored.
    this.current = { ...note, ...choice };
    this.write(choice);
    this.ports.sendReport();
    return null;
  }

  /** Before a resync without a guest here. False: the disks cannot be marked, so they must not be written. */
  async beginFill(): Promise<boolean> {
    return this.latest.content === 'whole' || this.markPartial();
  }

  /** After `beginFill`: consistent disks stay so until all has arrived. Others are written in place. */
  toFill(places: readonly DiskPlace[]): readonly DiskPlace[] {
    return this.isStoredAs('partial') ? places.map((place) => ({ ...place, beside: '' })) : places;
  }

  /** The disks may hold anything. */
  invalidate(): void {
    this.applying = false;
    if (this.latest.content !== 'partial') this.write({ content: 'partial' });
  }

  /** Staged pages are about to be put in place. `atomic`: a power cut cannot tear the disks. False: as `beginFill`. */
  async beginApply(atomic: boolean): Promise<boolean> {
    this.applying = atomic;
    return (atomic && this.latest.content !== 'partial') || this.markPartial();
  }

  /** Without effect unless an atomic apply is under way. One that was aborted may have left anything. */
  endApply(complete: boolean): void {
    if (complete) this.applying = false;
    else if (this.applying) this.invalidate();
  }

  /**
   * They are a copy of the primary's, and on disk. `anew`: not only what was known to have changed was looked at.
   * Resolves to whether the stored note allows a boot from them, which it mostly did before.
   */
  async level(anew = false): Promise<boolean> {
    const now = this.notes.now();
    const { behind = false, levelAt } = this.note;
    const wasBootable = this.note.content === 'whole' && !behind && levelAt > 0;
    this.synced = true;
    this.applying = false;
    this.write({ content: 'whole', levelAt: now, behind: false, ...(anew ? { equalAt: now } : {}) });
    return wasBootable || this.flush();
  }

  /** All of them were compared with another member's, and are equal. */
  foundEqual(): void {
    this.write({ equalAt: this.notes.now() });
  }

  /**
   * Rewrites the note now and then: an image that has changed much later than its note was replaced from outside.
   * `inSync`: the guest here knows what clients know. `commitOp`: as far as the in-sync set of `view` has the log.
   */
  refresh(now: Milliseconds, inSync: boolean, view: View, commitOp: Op): void {
    this.store();
    if (now < this.refreshAt || this.note.content === 'partial') return;
    this.refreshAt = now + bounds.diskNoteEveryMs;
    const served = this.isProgress(view, commitOp);
    this.write({ ...(inSync && { levelAt: this.notes.now() }), ...(served && { servedOp: commitOp }) });
  }

  /** Progress is recorded as often as it is reported; the mere fact that the replica runs, less often. */
  beat(now: Milliseconds, reportIntervalMs: Milliseconds, writes: GuestWrites): void {
    const { servedOp } = this.note;
    const { at, op, progressAt } = this.lastPulse;
    const progresses = servedOp !== op;
    if (now < (progresses ? progressAt + reportIntervalMs : at + bounds.diskPulseMs)) return;
    this.lastPulse = { at: now, op: servedOp, progressAt: progresses ? now : progressAt };
    this.notes.beat(this.note, writes);
  }

  /** At a clean stop. `history`: null on a witness. */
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

  private nextOf(view: View): Pick<DiskNote, 'servedView' | 'count' | 'servedOp'> {
    const { servedView, count } = this.latest;
    return { servedView: view, count: servedView === view ? count + 1 : 0, servedOp: 0 };
  }

  private warnOutdated(): void {
    this.ports.log(
      'error',
      'the disks here are outdated: not the images, or not the generation, that the cluster recorded',
    );
  }

  private isProgress(view: View, op: Op): boolean {
    return this.servesIn(view, this.latest) && op > this.latest.servedOp;
  }

  private isStoredAs(content: DiskContent): boolean {
    return this.latest.content === content && this.notes.note.content === content;
  }

  /** After a failure nothing is written to the disks, so they remain what they were. */
  private async markPartial(): Promise<boolean> {
    const { content } = this.latest;
    this.invalidate();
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

  /** Progress within a term that is stored needs no write. */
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

/** What speaks against the disks counts before it is stored. */
function withDefectsOf(note: DiskNote, { content, behind }: DiskNote): DiskNote {
  return { ...note, ...(content !== 'whole' && { content }), ...(behind === true && { behind }) };
}

function withNewerTerm(note: DiskNote, other: DiskNote): DiskNote {
  const { servedView, count, servedOp, server, chosen } = other;
  const order = compareTerms(other, note) || servedOp - note.servedOp;
  return order > 0 ? { ...note, servedView, count, servedOp, server, chosen } : note;
}
