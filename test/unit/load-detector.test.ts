import t from 'tap';

import { LoadDetector, type Traffic } from '../../src/engine/load-detector.js';

/** For how many of the ticks in 3 s the VM is lightly used, and for how many idle. */
function idleTicks(traffic: (now: number) => Partial<Traffic>): number[] {
  const loadDetector = new LoadDetector(100);
  const loads = Array.from({ length: 300 }, (_, tick) => 10 * tick).map((now) => {
    loadDetector.watch(now, { framesHeard: 0, guestFrames: 0, heldSince: null, lastOp: 0, ...traffic(now) });
    return loadDetector.load;
  });
  return ['light', 'idle'].map((load) => loads.filter((one) => one === load).length);
}

const cases: [string, (now: number) => Partial<Traffic>, number[]][] = [
  ['a silent VM is idle after a second', () => ({}), [0, 200]],
  ['broadcasts on its LAN change nothing', (now) => ({ lastOp: Math.floor(now / 100) }), [0, 200]],
  ['one that only receives can be busy', (now) => ({ lastOp: now / 10 }), [0, 0]],
  ['also if its input bypasses the log', (now) => ({ framesHeard: now / 10 }), [0, 0]],
  ['and so can one that only sends', (now) => ({ guestFrames: now / 10 }), [0, 0]],
  ['ten responses a second are light', (now) => ({ guestFrames: now / 100, heldSince: now - 3 }), [200, 0]],
  ['output that is held for long is not', () => ({ heldSince: 0 }), [0, 0]],
  ['a response ends the idleness at once', (now) => ({ guestFrames: Number(now >= 1500) }), [150, 50]],
];
for (const [name, traffic, ticks] of cases) t.same(idleTicks(traffic), ticks, name);
