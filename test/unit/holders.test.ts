/** Who may still have a whole copy of the guest: what entries give, what members say, and what neither tells. */
import t from 'tap';

import { bootModes } from '../../src/guest/boot-policy.js';
import { Holders } from '../../src/guest/holders.js';
import { entryKinds } from '../../src/ports/data-plane.js';
import { noGuest } from '../../src/wire/engine-mail.js';
import { firstVerification, sessionId } from '../../src/wire/transfer-messages.js';

const none = new Uint8Array();
const boot = (op: number, mode: keyof typeof bootModes) => ({
  kind: entryKinds.vmBoot,
  op,
  payload: Uint8Array.of(bootModes[mode], 0, 0, 0, 0, 0, 0, 0),
});

/** As native/plane/transfer/transfer.h lays it out. */
function sync(op: number, source: number, target: number, count = 1) {
  const payload = new Uint8Array(16);
  new DataView(payload.buffer).setBigUint64(0, BigInt(sessionId(3, count)), true);
  payload.set([source, target], 8);
  return { kind: entryKinds.vmSync, op, payload };
}

/** Seen by member 0 of three, all of which run guests. */
const seenFrom = (lastOp: number) => new Holders([1, 2], lastOp);
const may = (holders: Holders): number[] => [0, 1, 2, 3].filter((member) => holders.mayHoldSince(member) > 0);

void t.test('in a new cluster nobody has one until the log gives it', (t) => {
  const holders = seenFrom(0);
  t.same(may(holders), []);
  holders.onEntry(boot(2, 'clone'), 1);
  t.same(may(holders), [1], 'who led booted it');
  holders.onEntry(sync(8, 1, 0, firstVerification + 1), 1);
  holders.onEntry(sync(9, 1, 2), 1);
  t.same(may(holders), [1, 2], 'and made a copy');
  t.end();
});

void t.test('a word counts as of what had been taken', (t) => {
  const holders = seenFrom(0);
  holders.onEntry(boot(2, 'clone'), 1);
  holders.onEntry(sync(9, 1, 2), 1);
  holders.onReport(2, { ...noGuest, asOf: 8 });
  t.same(may(holders), [1, 2], 'the copy was made later');
  holders.onReport(2, { ...noGuest, asOf: 9, phase: 'receiving' });
  t.same(may(holders), [1, 2], 'it is being loaded');
  holders.onReport(2, { ...noGuest, asOf: 9 });
  t.same(may(holders), [1]);
  holders.onReport(2, { ...noGuest, asOf: 3 });
  t.same(may(holders), [1], 'a late word takes nothing back');
  holders.onEntry(sync(12, 1, 2), 1);
  t.same(may(holders), [1, 2], 'another copy was made');
  t.end();
});

void t.test('whoever has just started knows nothing of what its log gave', (t) => {
  const holders = seenFrom(20);
  t.equal(holders.asOf(20), 0, 'nor whether others have the same');
  holders.follows(20, false);
  t.equal(holders.asOf(30), 20, 'it has no guest as of there');
  t.equal(holders.asOf(10), 10, 'where it is committed');
  t.same(may(holders), [1, 2]);
  holders.onReport(1, { ...noGuest, asOf: 19 });
  t.same(may(holders), [1, 2]);
  holders.onEntry({ kind: entryKinds.viewStart, op: 21, payload: none }, 0);
  holders.onReport(1, { ...noGuest, asOf: 21 });
  t.same(may(holders), [2]);
  t.end();
});

void t.test('entries that are cut off come again, and entries that are passed over do not', (t) => {
  const cut = seenFrom(20);
  cut.follows(15, false);
  t.equal(cut.asOf(20), 15, 'a vm-boot may be behind it');
  cut.follows(18, false);
  t.equal(cut.asOf(20), 15);
  const anew = seenFrom(0);
  anew.onEntry(boot(2, 'clone'), 1);
  anew.onReport(2, { ...noGuest, asOf: 2 });
  anew.follows(100, true);
  t.equal(anew.asOf(100), 100);
  t.same(may(anew), [1, 2], 'anybody may have been made a copy there');
  t.end();
});

void t.test('a boot ends what was before it', (t) => {
  const holders = seenFrom(20);
  holders.onEntry(boot(30, 'clone'), 0);
  t.same(may(holders), [], 'of the others nobody has the new one');
  holders.onEntry(boot(31, 'each'), 0);
  t.same(may(holders), [1, 2]);
  holders.onEntry(boot(32, 'clone'), null);
  t.same(may(holders), [1, 2], 'nobody knows who led');
  t.end();
});

void t.test("an operator's word is of what there was", (t) => {
  const holders = seenFrom(20);
  holders.assumeNoGuest(1);
  t.same(may(holders), [2]);
  holders.onEntry(sync(25, 2, 1), 2);
  t.same(may(holders), [1, 2]);
  t.end();
});
