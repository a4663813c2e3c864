/** Members that cannot store a membership lag behind it. The rules keep that safe, and faults planted in them are caught. */
import t from 'tap';

import { NativePlane } from '../../../src/adapters/addon/native-plane.js';
import { Core } from '../../../src/consensus/core.js';
import { changed, restated } from '../../../src/consensus/membership.js';
import { messageOf } from '../../../src/lib/errors.js';
import type { Drill } from '../../sim/drill.js';
import { isPrimary } from '../../sim/engine.js';
import { exchange } from '../../sim/exchange.js';
import { addMember, withMembers } from '../../sim/member-drills.js';
import { changeMembers } from '../../sim/members.js';
import type { SimNode } from '../../sim/world.js';

type Remove = (primary: SimNode, node: SimNode) => void;

const asked: Remove = (primary, node) =>
  void changeMembers(primary, { type: 'remove', name: node.seat.name });

/** The flaw of single-server changes as first published: nothing of the primary's own view is confirmed before. */
const unconfirmed: Remove = ({ engine }, node) => {
  const current = restated(engine!.membership.current, engine!.core.status.view);
  engine!.membership.propose(changed(current, { type: 'remove', name: node.seat.name }, 0));
};

function failureOf(members: number, script: (drill: Drill) => Promise<void>): Promise<string | null> {
  const deterministic = async (drill: Drill): Promise<void> => {
    drill.ledger.drawnShare = 0;
    await script(drill);
  };
  return withMembers(1, members, deterministic, { release: 'compared', backups: 'active' }).then(
    () => null,
    messageOf,
  );
}

/** Only the primary stores the removal of one member before it dies. Its successor removes another one. */
function twoPrimariesRemove(second: Remove): Promise<string | null> {
  return failureOf(4, async (drill) => {
    const [first, rest] = [await drill.primary(), drill.backups];
    asked(first, rest[0]!);
    await drill.until('nothing is restated', () =>
      drill.alive.every(({ seat }) => seat.membership.count === 1),
    );
    for (const { seat } of rest) seat.readOnly = true;
    await drill.until('nothing is removed', () => first.seat.membership.members.length === 3);
    drill.killSilently(first);
    await drill.until('nobody is elected', () => rest.some((node) => node.seen.gateOpen));
    for (const { seat } of rest) seat.readOnly = false;
    const next = rest.find(isPrimary)!;
    // It stands by a membership that the one with the disjoint majority would still vote for.
    second(
      next,
      rest.findLast((node) => node !== next && node !== rest[0])!,
    );
    await drill.pass(1000);
  });
}

void t.test('a primary that changes the membership before it has confirmed it in its own view', async (t) => {
  t.equal(await twoPrimariesRemove(asked), null);
  t.match(await twoPrimariesRemove(unconfirmed), /disjoint majorities/);
});

/** Two of five members are removed while a third one lags. Those three are then cut off from the other two. */
function laggardAndRemoved(): Promise<string | null> {
  return failureOf(5, async (drill) => {
    const primary = await drill.primary();
    const [loyal, laggard, ...removed] = drill.backups;
    laggard!.seat.readOnly = true;
    for (const node of removed) {
      const outcome = changeMembers(primary, { type: 'remove', name: node.seat.name });
      t.equal(await drill.answer('member remove', outcome), 'done');
      // The others have dropped their connections to it, but the laggard has not.
      node.seat.taken = false;
    }
    for (const one of [primary, loyal!]) {
      for (const other of [laggard!, ...removed]) {
        drill.world.cut(one.id, other.id, true);
        drill.world.cut(other.id, one.id, true);
      }
    }
    await drill.pass(2000, () => isPrimary(laggard!));
    t.ok(primary.seen.gateOpen);
    if (isPrimary(laggard!)) throw new Error('a second primary is elected');
  });
}

void t.test('a voter that elects a candidate with an older membership', async (t) => {
  t.equal(await laggardAndRemoved(), null);
  const trusting = (before: Core['step']): Core['step'] =>
    function (this: Core, event, out) {
      before.call(this, event.type === 'peer-membership' ? { ...event, outdated: false } : event, out);
    };
  t.teardown(exchange(Core.prototype, 'step', trusting));
  t.match(await laggardAndRemoved(), /second primary/);
});

void t.test('a data plane that goes on counting by the voters before', async (t) => {
  const growAndIsolate = (): Promise<string | null> =>
    failureOf(1, async (drill) => {
      for (const name of ['n1', 'n2']) await addMember(drill, name);
      await drill.recover();
      drill.fault();
      drill.isolate(await drill.primary(), true);
      await drill.pass(1000);
    });
  t.equal(await growAndIsolate(), null);
  const deaf = (before: NativePlane['setMembers']): NativePlane['setMembers'] =>
    function (this: NativePlane, members, voters) {
      before.call(this, members, voters === 0b111 && this.progress().role === 'leading' ? 0b001 : voters);
    };
  t.teardown(exchange(NativePlane.prototype, 'setMembers', deaf));
  t.match(await growAndIsolate(), /gates of \d and \d are open at once/);
});
