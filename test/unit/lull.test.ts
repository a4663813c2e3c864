import t from 'tap';

import { Lull } from '../../src/engine/lull.js';
import type { Traffic } from '../../src/engine/lull.js';

/** For how many of the ticks in 3 s the lull holds. */
function idleTicks(traffic: (now: number) => Partial<Traffic>): number {
  const lull = new Lull(100);
  return Array.from({ length: 300 }, (_, tick) => 10 * tick).filter((now) => {
    lull.watch(now, { guestFrames: 0, heldSince: null, lastOp: 0, ...traffic(now) });
    return lull.holds;
  }).length;
}

const cases: [string, (now: number) => Partial<Traffic>, number][] = [
  ['a silent VM is idle after a second', () => ({}), 200],
  ['broadcasts on its LAN change nothing', (now) => ({ lastOp: Math.floor(now / 100) }), 200],
  ['one that only receives can be busy', (now) => ({ lastOp: now / 10 }), 0],
  ['one response in 900 ms keeps it awake', (now) => ({ guestFrames: Math.floor(now / 900) }), 0],
  ['and so does output that is held', () => ({ heldSince: 0 }), 0],
  ['a response ends the lull for a second', (now) => ({ guestFrames: Number(now >= 1500) }), 100],
];
for (const [name, traffic, ticks] of cases) t.equal(idleTicks(traffic), ticks, name);
