/** Three members without faults of their own, for tests of one mishap. */
import type { Test } from 'tap';

import { Checkers } from './checkers.js';
import { requestFrame } from './run.js';
import { type SimNode, stepNs, World, type WorldOptions } from './world.js';

export const stepsPerMs = 1e6 / stepNs;

export type Layout = Partial<Pick<WorldOptions, 'routes' | 'lan' | 'witness'>>;

export function calmWorld(
  t: Test,
  seed: number,
  release: WorldOptions['release'] = 'immediate',
  durability: WorldOptions['durability'] = 'disk',
  backups: WorldOptions['backups'] = 'active',
  layout: Layout = {},
): { readonly world: World; readonly checkers: Checkers } {
  const rest = { drift: 0.0001, witness: false, shortLogs: false, release, backups, ...layout } as const;
  const world = new World({ members: 3, seed, durability, ...rest });
  t.teardown(() => world.close());
  return { world, checkers: new Checkers(world) };
}

/** `until` steps the world under a client's requests for up to `patienceMs`, and tells whether `reached` came true. */
export function underRequests(
  world: World,
  checkers: Checkers,
  patienceMs: number,
): {
  readonly until: (reached: () => boolean) => Promise<boolean>;
  readonly serving: () => SimNode | undefined;
} {
  let requests = 0;
  const until = async (reached: () => boolean): Promise<boolean> => {
    for (let step = 0; step < patienceMs * stepsPerMs && !reached(); step++) {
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
  return { until, serving };
}
