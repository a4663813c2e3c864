/**
 * With synchronised output the primary went on alone, and its host is lost. Another member has a guest that lacks what clients know,
 * a third has none. Whoever of them leads, the VM waits and says for whom; on an operator's word it goes on with the guest that is left.
 */
import t from 'tap';

import { bounds } from '../../src/lib/bounds.js';
import { shareOf } from '../support/rounds.js';
import { calmWorld, stepsPerMs } from './calm-world.js';
import { guestRuns } from './engine.js';
import { requestFrame } from './run.js';
import type { SimNode } from './world.js';

const seeds = 12;
const patienceMs = 6000;

void t.test('falcon boot ends the wait', async (t) => {
  const leaders = new Set<string>();
  for (let seed = 1; seed <= (leaders.size < 2 ? seeds : shareOf(seeds)); seed++) {
    const { world, checkers } = calmWorld(t, seed, 'synchronised');
    let requests = 0;
    const until = async (reached: () => boolean, forMs = patienceMs): Promise<boolean> => {
      for (let step = 0; step < forMs * stepsPerMs && !reached(); step++) {
        await world.step();
        checkers.check();
        if (step % (5 * stepsPerMs) !== 0) continue;
        const frame = requestFrame(++requests, 100);
        for (const node of world.nodes) if (node.alive) world.sim.inject(node.id, frame);
      }
      return reached();
    };
    const serving = (): SimNode | undefined =>
      world.nodes.find((node) => node.alive && world.sim.mayRelease(node.id, world.localNs(node)));
    const whole = (): boolean => world.nodes.every(guestRuns);
    t.ok(await until(() => whole() && checkers.outputs > 20), `seed ${seed}: starts`);
    const lost = serving()!;
    const [left, empty] = world.nodes.filter((node) => node !== lost) as [SimNode, SimNode];
    world.kill(empty, true);
    checkers.restarted(empty);
    world.start(empty);
    // Nobody becomes a copy any more.
    lost.engine!.vm['parts'].transfer.tick = () => undefined;
    const alone = (): boolean => lost.engine?.vm.roster.inSync.current?.members.join() === String(lost.id);
    const before = checkers.outputs;
    t.ok(
      await until(() => alone() && checkers.outputs > before + 20, 3 * bounds.releaseAloneMs),
      'it goes on alone',
    );
    world.kill(lost, true);
    // The bootstrap finds that out.
    for (const { engine } of [left, empty]) engine?.onPeerDown(lost.id);
    const leader = (): SimNode | undefined =>
      world.nodes.find(
        ({ engine }) => engine?.role === 'primary' && engine.vm.admin.status.bootWait !== null,
      );
    t.ok(await until(() => leader() !== undefined), 'the VM waits');
    if (!t.passing()) return t.comment(world.trace.slice(-60).join('\n'));
    await until(() => false, 500);
    t.equal(serving(), undefined, 'nobody speaks');
    const { engine, id } = leader()!;
    leaders.add(id === left.id ? 'with the guest' : 'without one');
    t.match(engine?.vm.admin.status.bootWait, { guest: 'behind', members: [lost.id] }, 'it says for whom');
    t.match(
      engine?.vm.discardMembers([lost.id], empty.id),
      'no reachable guest',
      'nobody goes on from nothing',
    );
    checkers.giveUp(lost.id);
    t.equal(engine?.vm.discardMembers([lost.id], seed % 2 === 0 ? left.id : null), null);
    t.ok(await until(() => serving() === left), 'the guest that is left speaks');
    if (!t.passing()) return t.comment(world.trace.slice(-60).join('\n'));
    world.close();
  }
  t.equal(leaders.size, 2, 'both kinds have led');
});
