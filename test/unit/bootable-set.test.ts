/** Whose disks may boot the VM in place of those that served last: the bootable members in the log, and the choice among them. */
import t from 'tap';

import { diskOrigin, learnNote } from '../../src/guest/disk-origin.js';
import {
  type BootableSet,
  BootableSets,
  keepsBootableAt,
  type LoggedEntry,
} from '../../src/guest/bootable-set.js';
import {
  countAfterHalt,
  countOnOperatorChoice,
  encodeInSync,
  type InSyncEntry,
} from '../../src/guest/in-sync.js';
import { entryKinds } from '../../src/ports/data-plane.js';
import type { DiskNote } from '../../src/ports/disk-notes.js';
import { type GuestReport, noGuest } from '../../src/wire/engine-mail.js';

function inSync(op: number, entry: InSyncEntry): LoggedEntry {
  return { kind: entryKinds.inSync, op, payload: encodeInSync(entry) };
}

function bootable(op: number, members: number[], count = 1): LoggedEntry {
  return inSync(op, { members, count, bootable: true });
}

function boot(op: number, keepsBootable: boolean): LoggedEntry {
  const payload = new Uint8Array(keepsBootableAt + 1).with(keepsBootableAt, Number(keepsBootable));
  return { kind: entryKinds.vmBoot, op, payload };
}

function after(...entries: LoggedEntry[]): BootableSets {
  const sets = new BootableSets([]);
  for (const entry of entries) sets.onEntry(entry);
  return sets;
}

void t.test('the set is that of the last in-sync entry, if it is bootable', async (t) => {
  const all = bootable(5, [0, 1, 2]);
  t.same(after().current.members, []);
  t.same(after(all, bootable(9, [0, 2])).current, { op: 9, members: [0, 2], halted: false });
  const notBootable = {
    'without the mark': inSync(9, { members: [0, 1], count: 2 }),
    "an operator's choice": inSync(9, { members: [1], count: countOnOperatorChoice }),
    malformed: { ...all, op: 9, payload: new Uint8Array(3) },
  };
  for (const [name, entry] of Object.entries(notBootable))
    t.same(after(all, entry).current.members, [], name);
});

void t.test('a boot empties the set, unless it holds output until the next in-sync entry', async (t) => {
  const halt = bootable(5, [0, 1], countAfterHalt);
  t.equal(after(halt).current.halted, true);
  t.same(after(halt, boot(6, true)).current, { op: 5, members: [0, 1], halted: false });
  t.same(after(halt, boot(6, false)).current.members, []);
  t.same(
    after(halt, { ...boot(6, true), payload: new Uint8Array() }).current.members,
    [],
    'an older release',
  );
});

void t.test('the log is kept from the entry that names the bootable members', async (t) => {
  t.equal(after(bootable(5, [0, 1]), boot(6, true)).neededOp, 5);
  t.equal(after(bootable(5, [0, 1]), bootable(9, [0, 1])).neededOp, 9);
  t.equal(after(bootable(5, [0, 1]), boot(6, false)).neededOp, 0);
});

void t.test('after a restart the last entry holds, unless a new primary truncates it', async (t) => {
  const recovered = (): BootableSets => new BootableSets([bootable(5, [0, 1]), bootable(9, [0, 2])]);
  const following = (agreeOp: number, anew: boolean, commitOp = 0): readonly number[] => {
    const sets = recovered();
    sets.committed(commitOp);
    sets.follows(agreeOp, anew);
    return sets.current.members;
  };
  t.same(recovered().current.members, [0, 2]);
  t.equal(recovered().neededOp, 5, 'the entry before may be needed again');
  t.same(following(9, false), [0, 2]);
  t.same(following(8, false), [0, 1]);
  t.same(following(4, false), []);
  t.same(following(4, false, 9), [0, 2], 'a committed entry is never truncated');
  t.same(following(20, true), [], 'a log that restarts from a new base names nobody');
});

const view = 4;
/** Member 0 served last, in view 3. */
const served = { servedView: 3, count: 1, servedOp: 50, server: 0 };

type Member = Partial<GuestReport> | 'silent' | 'overdue';

/** The member that boots, or those that are waited for. The last member is the primary. */
function origin(members: readonly Member[], bootable: Partial<BootableSet> = {}): number | readonly number[] {
  const facts = members.map((member, node) => ({
    node,
    witness: false,
    overdue: member === 'overdue',
    report:
      typeof member === 'string'
        ? null
        : { ...noGuest, ...served, view, disks: 'whole' as const, levelAt: 1000, ...member },
  }));
  const set = { op: 40, members: [...members.keys()], halted: false, ...bootable };
  const { member, awaited } = diskOrigin(members.length - 1, view, facts, set);
  return member ?? awaited;
}

void t.test('a bootable member boots once the member that served last is overdue', async (t) => {
  t.strictSame(origin([{}, {}, {}]), 0);
  t.strictSame(origin(['silent', {}, {}]), [0], 'it may be about to return');
  t.strictSame(origin(['overdue', {}, {}]), 2, 'of equals, the primary');
  t.strictSame(origin(['overdue', {}, {}], { members: [0, 1] }), 1, 'only a member of the in-sync set');
  t.strictSame(origin(['overdue', 'overdue', {}, {}, {}], { members: [0, 1, 3] }), 3, 'with five members');
});

void t.test('a primary that served alone is waited for, however long', async (t) => {
  t.strictSame(origin(['overdue', {}, {}], { members: [0] }), [0]);
  t.strictSame(origin(['overdue', {}, {}], { members: [] }), [0]);
  t.strictSame(origin([{ disks: 'empty' }, {}, {}], { members: [0] }), [0], 'also if it has lost its disks');
});

void t.test("no bootable member boots without a majority, or against an operator's choice", async (t) => {
  t.strictSame(origin(['overdue', 'overdue', {}]), [0, 1]);
  t.strictSame(origin(['overdue', { view: view - 1 }, {}]), [0, 1], 'a report of an earlier view is no vote');
  t.strictSame(origin(['overdue', { chosen: true }, { chosen: true }]), [0]);
});

void t.test('a bootable member whose disks are not proven to be current does not boot', async (t) => {
  const unproven: readonly Partial<GuestReport>[] = [
    { disks: 'empty' },
    { disks: 'partial' },
    { disks: 'outdated' },
    { levelAt: 0 },
    { behind: true },
    { servedOp: 49 },
    { servedView: 2 },
  ];
  for (const report of unproven) {
    t.strictSame(origin(['overdue', {}, report]), 1, JSON.stringify(report));
    t.strictSame(origin(['overdue', {}, report], { members: [0, 2] }), [0]);
  }
});

void t.test('the least impaired member boots', async (t) => {
  const [failed, full] = [{ faults: ['IMAGE_VOLUME_FAILED'] }, { faults: ['LOG_VOLUME_FULL'] }] as const;
  t.strictSame(origin([failed, {}, {}]), 2);
  t.strictSame(origin([failed, {}, full]), 1);
  t.strictSame(origin([failed, failed, full]), 2);
  t.strictSame(origin([full, full, full]), 0, 'of equals, the one that served last');
  t.strictSame(origin([failed, {}, {}], { members: [0] }), 0, 'a fault makes nobody a bootable member');
});

void t.test(
  'a bootable member replaces lost disks, but not an image that was swapped while the VM was off',
  async (t) => {
    t.strictSame(origin([{ disks: 'empty' }, {}, {}], { halted: true }), 2);
    t.strictSame(origin([{ disks: 'outdated' }, {}, {}]), 2);
    t.strictSame(origin([{ disks: 'outdated' }, {}, {}], { halted: true }), [0]);
  },
);

void t.test('a backup whose log ends before what was served learns that it is behind', async (t) => {
  const note: DiskNote = { ...served, servedOp: 10, chosen: false, content: 'whole', levelAt: 1, equalAt: 1 };
  const isBehind = (recoveredOp: number, synced: boolean): boolean =>
    learnNote(note, { ...noGuest, ...served }, 1, recoveredOp, synced).behind === true;
  t.equal(isBehind(49, false), true);
  t.equal(isBehind(50, false), false);
  t.equal(isBehind(49, true), false, 'it has been in sync since its start');
});
