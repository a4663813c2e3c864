/** Three members without faults of their own, for tests of one mishap. */
import type { Test } from 'tap';

import { Checkers } from './checkers.js';
import { stepNs, World } from './world.js';
import type { WorldOptions } from './world.js';

export const stepsPerMs = 1e6 / stepNs;

export function calmWorld(
  t: Test,
  seed: number,
  release: WorldOptions['release'] = 'immediate',
  durability: WorldOptions['durability'] = 'disk',
  backups: WorldOptions['backups'] = 'active',
): { readonly world: World; readonly checkers: Checkers } {
  const rest = { drift: 0.0001, witness: false, shortLogs: false, release, backups } as const;
  const world = new World({ members: 3, seed, durability, ...rest });
  t.teardown(() => world.close());
  return { world, checkers: new Checkers(world) };
}
