/** When the server of the page lists the backup points. */
import t from 'tap';

import { bounds } from '../../src/lib/bounds.js';
import { FalconError } from '../../src/lib/errors.js';
import { type PointListing, RecentPoints } from '../../src/ui/recent-points.js';
import { never } from '../support/jobs.js';

void t.test('requests share a listing, and none waits for one that hangs', async (t) => {
  let [now, listings] = [0, 0];
  let list = async (): Promise<PointListing> => ({ all: [], unread: ['h2'] });
  const counted = (): Promise<PointListing> => {
    listings++;
    return list();
  };
  const points = new RecentPoints(counted, () => now);
  await Promise.all([points.read('a', never()), points.read('a', never())]);
  t.has(await points.read('a', never()), { total: 0, unread: ['h2'] });
  t.equal(listings, 1);

  list = () => Promise.reject(new FalconError('HOST_UNREACHABLE', 'vault'));
  t.has(await points.read('b', never()), { points: null, error: { code: 'HOST_UNREACHABLE' } });
  list = () => Promise.reject(new FalconError('USAGE', 'the VM has no schedule'));
  now += bounds.uiBackupListMs;
  t.equal((await points.read('b', never())).error, null);

  list = never;
  for (const version of ['c', 'd']) await points.read(version, Promise.resolve());
  t.equal(listings, 4);
});
