/** Whose disks a VM boots from when all hosts were lost. */
import t from 'tap';

import { DiskRecord } from '../../src/engine/vm/disk-record.js';
import { Peers } from '../../src/engine/members/peers.js';
import type { DiskContent } from '../../src/lib/disks.js';
import type { DiskNote, DiskNotes } from '../../src/ports/disk-notes.js';
import { noGuest } from '../../src/wire/engine-mail.js';
import { diskOrigin, learnNote } from '../../src/guest/disk-origin.js';
import { checkpointFiles } from '../../src/adapters/disks/checkpoint-files.js';
import type { GuestReport } from '../../src/wire/engine-mail.js';

class Notes implements DiskNotes {
  note: DiskNote;
  at = 1000;
  full = false;
  readonly sealed = null;
  readonly files = checkpointFiles;
  readonly beat = (): void => undefined;
  readonly seal = (): void => undefined;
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
  write(note: DiskNote): void {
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
    return new DiskRecord(
      options,
      this.notes[self]!,
      this.peers[self]!,
      () => this.tell(self),
      () => undefined,
    );
  }

  /** Those that are up follow the view. */
  follow(view: number): void {
    const up = [...this.views.keys()].filter((member) => !this.down.has(member));
    for (const member of up) this.views[member] = view;
    for (const member of this.views.keys()) this.tell(member);
  }

  origin(self: number, view: number) {
    const facts = [...this.views.keys()].map((node) => ({
      node,
      witness: this.witnesses.includes(node),
      overdue: false,
      report: node === self ? { ...this.report(self), view } : (this.peers[self]!.reports.get(node) ?? null),
    }));
    const { member, awaited } = diskOrigin(self, view, facts, { op: 0, members: [], halted: false });
    return { member, awaited };
  }

  private report(member: number): GuestReport {
    const { note } = this.records[member]!;
    return { ...noGuest, ...note, disks: note.content, view: this.views[member]! };
  }

  tell(from: number): void {
    for (const [to, peers] of this.peers.entries()) {
      if (to === from || this.down.has(from) || this.down.has(to)) continue;
      const report = this.report(from);
      peers.reported(from, report, 1);
      this.records[to]!.hears(report);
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

t.test('the member that was heard last has them', (t) => {
  const members = new Members(['whole', 'whole', 'whole']);
  members.follow(3);
  members.records[2]!.claim(3);
  t.ok(members.records[2]!.isKnown(3));
  members.restart(0, 1);
  members.follow(5);
  t.same(members.origin(0, 5), { member: null, awaited: [2] }, 'it is away');
  t.end();
});

t.test('nobody is heard before a majority knows', (t) => {
  const members = new Members(['whole', 'whole', 'whole']);
  members.follow(1);
  members.down.add(0).add(1);
  members.records[2]!.claim(1);
  t.notOk(members.records[2]!.isKnown(1));
  members.down.delete(0);
  members.tell(2);
  t.ok(members.records[2]!.isKnown(1));
  t.end();
});

t.test('what was said before the view counts for nothing', (t) => {
  const members = new Members(['whole', 'whole', 'whole']);
  members.follow(1);
  members.records[0]!.claim(1);
  t.equal(members.origin(1, 1).member, 0);
  t.equal(members.origin(1, 2).member, null);
  t.end();
});

t.test('an image that was put on one host', (t) => {
  const members = new Members(['empty', 'whole', 'empty'], [2]);
  members.restart(0, 2);
  members.follow(1);
  t.equal(members.origin(0, 1).member, null, 'the host that may have it is not heard');
  members.restart(0, 1);
  members.follow(2);
  t.equal(members.origin(0, 2).member, 1);
  t.equal(members.origin(1, 2).member, 1);
  t.end();
});

t.test('empty disks everywhere: whoever leads boots from its own', (t) => {
  const members = new Members(['empty', 'empty', 'empty']);
  members.restart(0, 1);
  members.follow(1);
  t.equal(members.origin(0, 1).member, null, 'the third may have an image');
  members.restart(0, 1, 2);
  members.follow(2);
  t.equal(members.origin(0, 2).member, 0);
  t.end();
});

t.test("an operator's word", (t) => {
  const members = new Members(['whole', 'whole', 'whole']);
  members.follow(1);
  members.records[0]!.claim(1);
  members.restart(1, 2);
  members.follow(2);
  t.equal(members.records[1]!.choose(2, 2), null);
  t.equal(members.origin(1, 2).member, 2);
  members.records[2]!.spoil();
  t.match(members.records[1]!.choose(2, 3), /not consistent/);
  members.notes[2]!.at = 9000;
  members.records[2]!.level();
  t.equal(members.notes[2]!.note.levelAt, 9000);
  t.equal(members.records[1]!.choose(2, 3), null);
  t.end();
});

t.test('the member that was heard last has lost its disks', (t) => {
  const members = new Members(['whole', 'whole', 'whole']);
  members.follow(1);
  members.records[0]!.claim(1);
  members.losesDisks(0);
  members.follow(2);
  for (const self of [0, 1, 2]) t.same(members.origin(self, 2), { member: null, awaited: [0] });
  t.equal(members.records[0]!.choose(1, 2), null);
  t.equal(members.origin(2, 2).member, 1);
  t.end();
});

t.test('images on several hosts, and nobody has ever been heard', (t) => {
  const members = new Members(['whole', 'whole', 'empty']);
  members.follow(1);
  t.same(members.origin(2, 1), { member: null, awaited: [0, 1] });
  t.equal(members.records[2]!.choose(1, 1), null);
  t.equal(members.origin(0, 1).member, 1);
  t.end();
});

t.test("an operator's word ends when the VM serves", (t) => {
  const members = new Members(['whole', 'whole', 'whole']);
  members.follow(1);
  members.records[2]!.claim(1);
  members.follow(2);
  t.equal(members.records[0]!.choose(0, 2), null);
  t.notOk(members.records[0]!.isKnown(2), 'the word alone says nothing of who serves');
  members.records[0]!.claim(2);
  t.ok(members.records[0]!.isKnown(2));
  members.losesDisks(0);
  members.follow(3);
  t.same(members.origin(1, 3), { member: null, awaited: [0] }, 'it has lost its disks since');
  t.end();
});

t.test("an operator's word in the view in which the last one served, and a second word", (t) => {
  const members = new Members(['whole', 'whole', 'whole']);
  members.follow(1);
  members.records[0]!.claim(1);
  t.equal(members.records[0]!.choose(1, 1), null);
  members.follow(2);
  t.equal(members.origin(2, 2).member, 1);
  members.restart(0, 2);
  members.follow(3);
  t.same(members.origin(2, 3), { member: null, awaited: [1] }, 'the chosen one is away');
  t.equal(members.records[2]!.choose(2, 3), null);
  t.equal(members.origin(0, 3).member, 2);
  t.end();
});

t.test('a member that can note nothing counts for nothing', (t) => {
  const members = new Members(['whole', 'whole', 'whole']);
  members.follow(1);
  for (const member of [0, 1]) members.notes[member]!.full = true;
  members.records[2]!.claim(1);
  t.notOk(members.records[2]!.isKnown(1));
  t.notOk(members.records[0]!.spoil(), 'nothing may be written over its disks');
  t.end();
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
