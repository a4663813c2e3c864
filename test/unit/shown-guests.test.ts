/** Which guests of unreachable members are waited for. */
import t from 'tap';

import type { SetMembership } from '../../src/guest/in-sync.js';
import { guestToShow, ShownGuests } from '../../src/guest/shown-guests.js';
import type { GuestState } from '../../src/guest/state.js';
import { entryKinds } from '../../src/ports/data-plane.js';
import type { ShownGuest } from '../../src/ports/guest.js';

const mark = { view: 4, bootOp: 10 };
const log = [
  { kind: entryKinds.vmBoot, op: 10, view: 2 },
  { kind: entryKinds.inSync, op: 20, view: 4 },
];

function counts(shown: ShownGuests, guest: ShownGuest, set: SetMembership = 'unknown'): boolean {
  shown.onShown(1000, 1, guest, set);
  return shown.lastShownAt(1) === 1000;
}

void t.test('a marked guest counts until the log proves it obsolete', async (t) => {
  t.ok(counts(new ShownGuests(log), { mark }));
  t.notOk(counts(new ShownGuests(log), { mark }, 'out'));
  for (const kind of [entryKinds.vmBoot, entryKinds.inSync]) {
    const shown = new ShownGuests(log);
    shown.onEntry({ kind, op: 30, view: 5 });
    t.notOk(counts(shown, { mark }));
    shown.follows(29);
    t.ok(counts(shown, { mark }), 'an entry that was truncated proves nothing');
  }
});

void t.test("a backup's guest counts only while it is known to be in sync", async (t) => {
  const sets = ['in', 'unknown', 'out'] as const;
  t.same(
    sets.map((set) => counts(new ShownGuests(log), { mark: null }, set)),
    [true, false, false],
  );
});

void t.test('a host shows only a guest that could continue the VM', async (t) => {
  const found: GuestState = { phase: 'adopted', bootOp: 10, attached: false };
  const running: GuestState = {
    ...{ phase: 'running', bootOp: 10, syncOp: 20, since: 0, basis: 'checkpoint', admitted: true },
    conditions: new Map(),
  };
  t.same(guestToShow(found, { ...mark, pressed: true }), { mark });
  t.equal(guestToShow(found, null), null);
  t.same(guestToShow(running, null), { mark: null });
  t.equal(guestToShow({ ...running, conditions: new Map([['stale', Infinity]]) }, null), null);
});
