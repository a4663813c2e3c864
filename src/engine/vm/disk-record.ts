/** Keeps this member's note on the VM's disks: who served last, and what the disks here hold. The rules are in src/guest/disk-origin.ts. */
import type { Milliseconds, NodeId } from '../../consensus/types.js';
import { compareTerms, learnNote } from '../../guest/disk-origin.js';
import { majorityOf } from '../../guest/protection.js';
import { bounds } from '../../lib/bounds.js';
import type { DiskContent, DiskPlace } from '../../lib/disks.js';
import { messageOf } from '../../lib/errors.js';
import type { CheckpointFiles, DiskNote, DiskNotes, LastWritten } from '../../ports/disk-notes.js';
import type { DiskHistory } from '../../wire/disk-history.js';
import type { GuestReport } from '../../wire/engine-mail.js';
import type { Op, View } from '../../wire/viewstamp.js';
import type { Peers } from '../members/peers.js';
import type { EnginePorts } from '../types.js';

export interface DiskRecordOptions {
  readonly self: NodeId;
  readonly members: readonly NodeId[];
  /** Where this replica's log ended when it started. */
  readonly recoveredOp: Op;
}

type Log = EnginePorts['log'];

export class DiskRecord {
  private readonly options: DiskRecordOptions;
  private readonly notes: DiskNotes;
  private readonly peers: Peers;
  /** Something that others have to hear of has been noted. */
  private readonly tell: () => void;
  private readonly log: Log;
  /** Ahead of the stored note in `servedOp` only, which moves too fast to be written each time. */
  private current: DiskNote;
  private refreshAt: Milliseconds = 0;
  /** The disks have been in sync since this process started. */
  private synced = false;
  private applying = false;
  private beaten = { at: -Infinity, op: 0 };

  constructor(options: DiskRecordOptions, notes: DiskNotes, peers: Peers, tell: () => void, log: Log) {
    this.options = options;
    this.notes = notes;
    this.peers = peers;
    this.tell = tell;
    this.log = log;
    this.current = notes.note;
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

  /** A member has said what it has noted. */
  hears(report: GuestReport): void {
    const { self, recoveredOp } = this.options;
    const before = this.current;
    const note = learnNote(before, report, self, recoveredOp, this.synced);
    if (note === before) return;
    if (note.content !== before.content) this.warnOutdated();
    const progress = compareTerms(note, before) === 0 && note.behind === before.behind;
    if (progress && note.server !== self) this.current = note;
    else this.write(note);
  }

  /** This replica leads `view`, and its guest is about to serve. */
  claim(view: View): void {
    if (this.servesIn(view) || this.note.servedView > view) return;
    const served = { ...this.nextOf(view), server: this.options.self, chosen: false };
    this.synced = true;
    this.write({ ...served, content: 'whole', levelAt: this.notes.now(), behind: false });
  }

  /** This member's storage would prove after a crash that it has served up to `op`: its log is on disk so far. */
  served(view: View, op: Op): void {
    if (this.servesIn(view) && op > this.note.servedOp) this.current = { ...this.note, servedOp: op };
  }

  /** The same with `durability: memory`, where only the note can prove it. */
  noteServed(view: View, op: Op): void {
    if (this.servesIn(view) && op > this.note.servedOp) this.write({ servedOp: op });
  }

  /** A majority has noted that this replica serves in `view`. */
  isKnown(view: View): boolean {
    const { members } = this.options;
    const same = [...this.peers.reports].filter(
      ([node, report]) => members.includes(node) && compareTerms(report, this.note) === 0,
    );
    return this.servesIn(view) && same.length + 1 >= majorityOf(members.length);
  }

  /** An operator says that the VM goes on with the disks of this member. Returns why not; null: it does. */
  choose(server: NodeId, view: View): string | null {
    const { note } = this;
    const content = server === this.options.self ? note.content : this.peers.report(server).disks;
    if (content === 'partial' || (content === 'empty' && note.servedView > 0))
      return 'its disks are not consistent';
    return this.write({ ...this.nextOf(view), server, chosen: true }) ? null : 'the choice cannot be stored';
  }

  /** For a resync: consistent disks stay so until all has arrived. Others are written in place. */
  toFill(places: readonly DiskPlace[]): readonly DiskPlace[] {
    if (this.note.content === 'whole' || !this.spoil()) return places;
    return places.map((place) => ({ ...place, beside: '' }));
  }

  /** What is on the disks here is replaced piece by piece. False: that could not be noted, so it must not be. */
  spoil(): boolean {
    const noted = this.note.content === 'partial' || this.write({ content: 'partial' });
    if (noted) this.applying = false;
    return noted;
  }

  /** Staged pages are about to be put in place. `atomic`: a power cut cannot tear the disks. False: as `spoil`. */
  beginApply(atomic: boolean): boolean {
    this.applying = atomic;
    return atomic || this.spoil();
  }

  /** Without effect unless an atomic apply is under way. One that was aborted may have left anything. */
  endApply(complete: boolean): void {
    if (complete) this.applying = false;
    else if (this.applying) this.spoil();
  }

  /** They are a copy of the primary's, and on disk. `anew`: not only what was known to have changed was looked at. */
  level(anew = false): void {
    const now = this.notes.now();
    this.synced = true;
    this.applying = false;
    this.write({ content: 'whole', levelAt: now, behind: false, ...(anew ? { equalAt: now } : {}) });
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
    // During an initial sync an fsync here could take long enough to cost the primary its lease.
    if (now < this.refreshAt || this.note.content === 'partial') return;
    this.refreshAt = now + bounds.diskNoteEveryMs;
    const served = this.servesIn(view) && commitOp > this.note.servedOp;
    this.write({ ...(inSync && { levelAt: this.notes.now() }), ...(served && { servedOp: commitOp }) });
  }

  /** Progress is recorded as often as it is reported; the mere fact that the replica runs, less often. */
  beat(now: Milliseconds, reportIntervalMs: Milliseconds, written: LastWritten): void {
    const { servedOp } = this.note;
    if (now - this.beaten.at < (servedOp === this.beaten.op ? bounds.diskPulseMs : reportIntervalMs)) return;
    this.beaten = { at: now, op: servedOp };
    this.notes.beat(this.note, written);
  }

  /** At a clean stop. `history`: null on a witness. */
  seal(history: DiskHistory | null): void {
    try {
      this.notes.write(this.note);
      if (history !== null && this.note.content === 'whole') this.notes.seal(history);
    } catch (error) {
      this.log('warn', `the next resync compares the whole disks: ${messageOf(error)}`);
    }
  }

  servesIn(view: View): boolean {
    const { servedView, server, chosen } = this.note;
    return servedView === view && server === this.options.self && !chosen;
  }

  private nextOf(view: View): Pick<DiskNote, 'servedView' | 'count' | 'servedOp'> {
    const { servedView, count } = this.note;
    return { servedView: view, count: servedView === view ? count + 1 : 0, servedOp: 0 };
  }

  private warnOutdated(): void {
    this.log(
      'error',
      'the disks here are outdated: not the images, or not the generation, that the cluster recorded',
    );
  }

  /** What cannot be noted is not known, here and to others: the file system may be full, as the VM's disks may be. */
  private write(change: Partial<DiskNote>): boolean {
    try {
      this.notes.write({ ...this.note, ...change });
    } catch (error) {
      this.log('error', `DISK_FAILED: nothing can be noted: ${messageOf(error)}`);
      return false;
    }
    this.current = this.notes.note;
    this.tell();
    return true;
  }
}
