/** Whose disks a VM boots from when all hosts were lost. */
import { setImmediate as stored } from 'node:timers/promises';

import t from 'tap';

import { DiskRecord } from '../../src/engine/vm/disk-record.js';
import { Peers } from '../../src/engine/members/peers.js';
import type { DiskContent } from '../../src/lib/disks.js';
import type { DiskNote, DiskNotes } from '../../src/ports/disk-notes.js';
import { type GuestReport, noGuest } from '../../src/wire/engine-mail.js';
import { diskOrigin, learnNote } from '../../src/guest/disk-origin.js';
import { checkpointFiles } from '../../src/adapters/disks/checkpoint-files.js';

class Notes implements DiskNotes {
  note: DiskNote;
  at = 1000;
  full = false;
  readonly sealed = null;
  readonly files = checkpointFiles;
  readonly crashRecord = {} as DiskNotes['crashRecord'];
  readonly pulses: number[] = [];
  readonly beat = ({ servedOp }: DiskNote): void => void this.pulses.push(servedOp);
  readonly isEditedSince = (): boolean => false;
  readonly seal = (): Promise<void> => Promise.resolve();
  constructor(content: DiskContent) {
    this.note = {
      servedView: 0,
      count: 0,
      servedOp: 0,
      server: 0,
      chosen: false,
      content,
      levelAt: 0,
      equalAt: 0,
    };
  }
  async write(note: DiskNote): Promise<void> {
    await Promise.resolve();
    if (this.full) throw new Error('ENOSPC');
    this.note = note;
  }
  now(): number {
    return this.at;
  }
}

/** Members that tell each other what they have noted, if they can. */
class Members {
  readonly notes: readonly Notes[];
  readonly records: DiskRecord[];
  readonly down = new Set<number>();
  private readonly peers: readonly Peers[];
  private readonly views: number[];
  private readonly witnesses: readonly number[];

  constructor(contents: readonly DiskContent[], witnesses: readonly number[] = []) {
    this.witnesses = witnesses;
    this.notes = contents.map((content) => new Notes(content));
    this.peers = contents.map(() => new Peers());
    this.views = contents.map(() => 0);
    this.records = contents.map((_content, self) => this.start(self));
  }

  /** It restarts, and finds no images. */
  losesDisks(member: number): void {
    this.notes[member]!.note = { ...this.notes[member]!.note, content: 'empty' };
    this.records[member] = this.start(member);
  }

  private start(self: number): DiskRecord {
    const options = { self, members: [...this.views.keys()], recoveredOp: 0 };
    return new DiskRecord(options, this.notes[self]!, {
      peers: this.peers[self]!,
      clock: this.notes[self]!,
      sendReport: () => this.sendReport(self),
      log: () => undefined,
      stopped: () => false,
      isBootable: () => true,
      recordDisruption: () => undefined,
    });
  }

  /** Those that are up follow the view. */
  follow(view: number): void {
    const up = [...this.views.keys()].filter((member) => !this.down.has(member));
    for (const member of up) this.views[member] = view;
    for (const member of this.views.keys()) this.sendReport(member);
  }

  origin(self: number, view: number) {
    const facts = [...this.views.keys()].map((node) => ({
      node,
      witness: this.witnesses.includes(node),
      overdue: false,
      guestOverdue: false,
      report: node === self ? { ...this.report(self), view } : (this.peers[self]!.reports.get(node) ?? null),
    }));
    const { member, awaited } = diskOrigin(self, view, facts, { op: 0, members: [], halted: false });
    return { member, awaited };
  }

  private report(member: number): GuestReport {
    const { note } = this.records[member]!;
    return { ...noGuest, ...note, disks: note.content, view: this.views[member]! };
  }

  sendReport(from: number): void {
    for (const [to, peers] of this.peers.entries()) {
      if (to === from || this.down.has(from) || this.down.has(to)) continue;
      const report = this.report(from);
      peers.reported(from, report, 1);
      this.records[to]!.onReport(report);
    }
  }

  /** All processes end, and these start again. */
  restart(...up: readonly number[]): void {
    for (const [member, peers] of this.peers.entries()) {
      peers.reports.clear();
      this.down.delete(member);
      if (!up.includes(member)) this.down.add(member);
    }
  }
}

t.test('the member that was heard last has them', async (t) => {
  const members = new Members(['whole', 'whole', 'whole']);
  members.follow(3);
  await stored();
  members.records[2]!.claim(3);
  await stored();
  t.ok(members.records[2]!.isKnown(3));
  members.restart(0, 1);
  members.follow(5);
  await stored();
  t.same(members.origin(0, 5), { member: null, awaited: [2] }, 'it is away');
});

t.test('nobody is heard before a majority knows', async (t) => {
  const members = new Members(['whole', 'whole', 'whole']);
  members.follow(1);
  await stored();
  members.down.add(0).add(1);
  members.records[2]!.claim(1);
  await stored();
  t.notOk(members.records[2]!.isKnown(1));
  members.down.delete(0);
  members.sendReport(2);
  await stored();
  t.ok(members.records[2]!.isKnown(1));
});

t.test('a member that is to be replaced does not count among those with the newest note', async (t) => {
  const members = new Members(['whole', 'whole', 'whole']);
  const primary = members.records[2]!;
  members.follow(1);
  await stored();
  t.ok(primary.isOnMajority(0), 'the VM need not have served');
  members.down.add(1);
  primary.claim(1);
  await stored();
  t.same([primary.isOnMajority(0), primary.isOnMajority(1)], [false, true]);
  members.down.delete(1);
  members.sendReport(2);
  await stored();
  t.ok(primary.isOnMajority(0));
});

t.test('what was said before the view counts for nothing', async (t) => {
  const members = new Members(['whole', 'whole', 'whole']);
  members.follow(1);
  await stored();
  members.records[0]!.claim(1);
  await stored();
  t.equal(members.origin(1, 1).member, 0);
  t.equal(members.origin(1, 2).member, null);
});

t.test('an image that was put on one host', async (t) => {
  const members = new Members(['empty', 'whole', 'empty'], [2]);
  members.restart(0, 2);
  members.follow(1);
  await stored();
  t.equal(members.origin(0, 1).member, null, 'the host that may have it is not heard');
  members.restart(0, 1);
  members.follow(2);
  await stored();
  t.equal(members.origin(0, 2).member, 1);
  t.equal(members.origin(1, 2).member, 1);
});

t.test('empty disks everywhere: whoever leads boots from its own', async (t) => {
  const members = new Members(['empty', 'empty', 'empty']);
  members.restart(0, 1);
  members.follow(1);
  await stored();
  t.equal(members.origin(0, 1).member, null, 'the third may have an image');
  members.restart(0, 1, 2);
  members.follow(2);
  await stored();
  t.equal(members.origin(0, 2).member, 0);
});

t.test("an operator's word", async (t) => {
  const members = new Members(['whole', 'whole', 'whole']);
  members.follow(1);
  await stored();
  members.records[0]!.claim(1);
  await stored();
  members.restart(1, 2);
  members.follow(2);
  await stored();
  t.equal(members.records[1]!.choose(2, 2), null);
  await stored();
  t.equal(members.origin(1, 2).member, 2);
  members.records[2]!.stagingFailed(true);
  await stored();
  t.match(members.records[1]!.choose(2, 3), /not consistent/);
  members.notes[2]!.at = 9000;
  await members.records[2]!.markInSync();
  await stored();
  t.equal(members.notes[2]!.note.levelAt, 9000);
  t.equal(members.records[1]!.choose(2, 3), null);
  await stored();
});

t.test('the member that was heard last has lost its disks', async (t) => {
  const members = new Members(['whole', 'whole', 'whole']);
  members.follow(1);
  await stored();
  members.records[0]!.claim(1);
  await stored();
  members.losesDisks(0);
  members.follow(2);
  await stored();
  for (const self of [0, 1, 2]) t.same(members.origin(self, 2), { member: null, awaited: [0] });
  t.equal(members.records[0]!.choose(1, 2), null);
  await stored();
  t.equal(members.origin(2, 2).member, 1);
});

t.test('images on several hosts, and nobody has ever been heard', async (t) => {
  const members = new Members(['whole', 'whole', 'empty']);
  members.follow(1);
  await stored();
  t.same(members.origin(2, 1), { member: null, awaited: [0, 1] });
  t.equal(members.records[2]!.choose(1, 1), null);
  await stored();
  t.equal(members.origin(0, 1).member, 1);
});

t.test("an operator's word ends when the VM serves", async (t) => {
  const members = new Members(['whole', 'whole', 'whole']);
  members.follow(1);
  await stored();
  members.records[2]!.claim(1);
  await stored();
  members.follow(2);
  await stored();
  t.equal(members.records[0]!.choose(0, 2), null);
  await stored();
  t.notOk(members.records[0]!.isKnown(2), 'the word alone says nothing of who serves');
  members.records[0]!.claim(2);
  await stored();
  t.ok(members.records[0]!.isKnown(2));
  members.losesDisks(0);
  members.follow(3);
  await stored();
  t.same(members.origin(1, 3), { member: null, awaited: [0] }, 'it has lost its disks since');
});

t.test("an operator's word in the view in which the last one served, and a second word", async (t) => {
  const members = new Members(['whole', 'whole', 'whole']);
  members.follow(1);
  await stored();
  members.records[0]!.claim(1);
  await stored();
  t.equal(members.records[0]!.choose(1, 1), null);
  await stored();
  members.follow(2);
  await stored();
  t.equal(members.origin(2, 2).member, 1);
  members.restart(0, 2);
  members.follow(3);
  await stored();
  t.same(members.origin(2, 3), { member: null, awaited: [1] }, 'the chosen one is away');
  t.equal(members.records[2]!.choose(2, 3), null);
  await stored();
  t.equal(members.origin(0, 3).member, 2);
});

t.test('a member that can note nothing counts for nothing', async (t) => {
  const members = new Members(['whole', 'whole', 'whole']);
  members.follow(1);
  await stored();
  for (const member of [0, 1]) members.notes[member]!.full = true;
  members.records[2]!.claim(1);
  await stored();
  t.notOk(members.records[2]!.isKnown(1));
  t.notOk(await members.records[0]!.beginApply(false), 'nothing may be written over its disks');
  members.notes[0]!.full = false;
  members.notes[0]!.at += 1000;
  members.records[0]!.refresh(0, false, -1, 0);
  await stored();
  t.ok(members.records[2]!.isKnown(1), 'the write is retried');
  t.equal(members.records[0]!.content, 'whole', 'its disks were not touched');
});

t.test('a server that learns of its own service from others was restored', (t) => {
  const note = { ...new Notes('whole').note, servedView: 3, server: 1, servedOp: 40 };
  const after = (said: Partial<GuestReport>): string =>
    learnNote(note, { ...noGuest, servedView: 3, server: 1, ...said }, 1, 50).content;
  t.equal(after({ servedView: 4 }), 'outdated', 'from before a later view');
  t.equal(after({ servedOp: 51 }), 'outdated', 'from a snapshot of the same view');
  t.equal(after({ servedOp: 50 }), 'whole', 'after a crash its log proves more than its note');
  t.equal(after({ servedView: 4, server: 2 }), 'whole', 'another member has served since');
  t.equal(after({ servedView: 4, chosen: true }), 'whole', 'an operator has chosen it');
  t.end();
});

t.test('a claim counts once it is stored, and damage at once', async (t) => {
  const record = new Members(['whole']).records[0]!;
  record.claim(1);
  t.same([record.note.servedView, record.isKnown(1)], [0, false]);
  record.stagingFailed(false);
  t.equal(record.content, 'whole', 'an error alone revokes no disks that could boot');
  record.stagingFailed(true);
  t.equal(record.content, 'partial');
  const places = [{ name: 'a', path: 'a', beside: 'a.copy', bytes: 0, bus: 'virtio-blk' } as const];
  t.same(record.placesForInitialSync(places), places, 'nothing is written in place yet');
  t.ok(await record.beginInitialSync());
  t.same([record.isKnown(1), record.placesForInitialSync(places)[0]!.beside], [true, '']);
  const levelled = record.markInSync();
  t.equal(record.content, 'partial');
  t.same([await levelled, record.content], [true, 'whole']);
});

void t.test('progress is recorded once per report, also just after a pulse without any', async (t) => {
  const { notes, records } = new Members(['whole']);
  const record = records[0]!;
  record.claim(1);
  await stored();
  for (const [now, op] of [
    [0, 0],
    [10, 5],
    [20, 6],
    [110, 7],
  ] as const) {
    record.served(1, op);
    record.beat(now, 100, { lastWritten: () => [], unflushedMs: 0 });
  }
  t.same(notes[0]!.pulses, [0, 5, 7]);
});
