/** A witness has no tap, so it misses no frames. */
import t from 'tap';

import { calmWorld, underRequests } from './calm-world.js';

void t.test('a witness does not find its LAN silent', async (t) => {
  const { world, checkers } = calmWorld(t, 1, 'synchronised', 'disk', 'passive', { witness: true });
  const { until, serving } = underRequests(world, checkers, 8000);
  const isSilent = (): boolean =>
    world.nodes.some(
      (node) => node.engine!.vm.admin.receivingInstead(node.id, world.localNs(node) / 1e6).length > 0,
    );
  t.notOk(await until(isSilent));
  t.ok(checkers.outputs > 100, `${checkers.outputs} requests were answered meanwhile`);
  const primary = serving()!;
  t.equal(primary.engine!.vm.guard.objection(world.localNs(primary) / 1e6, world.nodes.at(-1)!.id), null);
});
