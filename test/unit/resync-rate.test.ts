/** `release.copies` in the status describes the current load. */
import t from 'tap';

import { resyncRate } from '../../src/daemon/observe/resync-rate.js';

const resync = { ok: true, pauseMs: 12, bytes: 100, overheadBytes: 10, stateBytes: 1 };
/** 25 a second, until 2,000 ms. */
const burst = Array.from({ length: 51 }, (_, i) => ({ ...resync, startedAt: i * 40 }));

t.same(resyncRate(burst, 2000), { perSecond: 25, pauseMs: 12, bytes: 111 }, 'during a burst');
t.match(resyncRate(burst, 8000), { perSecond: 6.3 }, 'the rate falls after it');
t.equal(resyncRate(burst, 12_001), null, 'and is gone ten seconds later');
t.equal(resyncRate([burst[0]!, { ...burst[1]!, ok: false }], 100), null, 'a failed resync does not count');
