/** What a replica knows of the in-sync set. */
import t from 'tap';

import { encodeInSync, InSyncSet } from '../../src/guest/in-sync.js';

const view = 3;

t.test('who may serve', (t) => {
  const set = new InSyncSet(true, 0);
  t.ok(set.membership(1) === 'in', 'before anything has left, all are alike');
  set.onEntry(view, encodeInSync({ members: [0, 2], count: 1 }));
  t.same(
    [0, 1, 2].map((member) => set.membership(member) === 'in'),
    [true, false, true],
  );
  set.onEntry(view, Uint8Array.of(1));
  t.notOk(set.membership(1) === 'in', 'an entry of another form changes nothing');
  const restarted = new InSyncSet(true, 50);
  t.notOk(restarted.membership(0) === 'in', 'nobody is known to be, until the log says more');
  restarted.onReport({ inSync: set.reportedMask, asOf: 49 } as Parameters<InSyncSet['onReport']>[0]);
  t.notOk(restarted.membership(0) === 'in', 'the other has read less than this one held');
  restarted.onReport({ inSync: set.reportedMask, asOf: 50 } as Parameters<InSyncSet['onReport']>[0]);
  t.ok(restarted.membership(0) === 'in');
  restarted.logRestarted(90);
  t.notOk(restarted.membership(0) === 'in', 'it has not read who is in the set');
  set.booted();
  t.ok(set.membership(1) === 'in', 'a new life of the VM');
  t.end();
});
