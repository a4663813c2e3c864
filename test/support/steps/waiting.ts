/** Commands beside a client that rightly waits, while nobody else talks to the VM. */
import { bounds } from '../../../src/lib/bounds.js';
import { sleep } from '../../../src/lib/time.js';
import { falcon } from '../live-cluster.js';
import type { Step } from './bed.js';

export const syncBesideWaiter: Step = async (t, bed) => {
  const [backup] = await bed.backupsOf(await bed.protected());
  await bed.onlyWait(t);
  // From this age on, an open request counts as a possible hang.
  await sleep(bounds.guestMuteMs);
  t.match(await falcon('sync', bed.cluster.directory, '--node', backup!.node), { status: 0 });
};
