/** Active backups of a real guest are equal to the primary after 1,000 repairs, in memory and on disk. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

import type { VerifyResult } from '../../../src/api/admin/status.js';
import { sleep } from '../../../src/lib/time.js';

import { falcon } from '../../support/live-cluster.js';
import { inBackground } from '../../support/network-suite/scenario.js';
import { guestAddress, Site } from '../../support/network-suite/site.js';
import { whyNoNamespaces } from '../../support/network.js';
import { withProtection } from '../../support/steps/bed.js';

const timeout = 900_000;
t.setTimeout(timeout);

const repairs = 1000;
/** Longer than a repair waits for further differences. */
const betweenRequestsMs = 15;
const haltMs = 4000;
/** Each reply is the guest's clock in nanoseconds, and is also written to the disk. */
const service = [
  'while read line; do { read x; read x; read x x now x; } </proc/timer_list',
  'echo $now >>/var/lib/service/replies; [ $((n = (n + 1) % 8)) != 0 ] || sync',
  'echo $now; done',
].join('; ');

void t.test(`${repairs} repairs`, { skip: whyNoNamespaces() ?? false, timeout }, async (t) => {
  const site = await Site.start(t, { kind: 'active', disksGiB: [1] });
  const { cluster } = site;
  await site.guest(`echo '${service}' >/tmp/service`);
  await site.guest(inBackground('nc -ll -p 8 -e sh /tmp/service'));
  const { node } = await withProtection(cluster);
  const relay = `process.stdin.pipe(net.connect(8, '${guestAddress}')).pipe(process.stdout)`;
  const client = site.session('client', process.execPath, '-e', relay);

  const count = async (): Promise<number> => (await cluster.replica(node)).backups!.repairs.count;
  const before = await count();
  for (let request = 0; request < 10 * repairs && (await count()) - before < repairs; request++) {
    await client.request('');
    await sleep(betweenRequestsMs);
  }
  t.ok((await count()) - before >= repairs, 'so many repairs are done');

  // Running guests always differ. A resync from the common base moves only what was written since the last repair.
  await site.guest(inBackground('sleep 1; halt -f'));
  await sleep(haltMs);
  for (const { name } of cluster.place.config.nodes.filter(({ name }) => name !== node))
    t.match(await falcon('sync', cluster.directory, '--node', name), { status: 0 });
  const log = readFileSync(join(cluster.directory, node, 'falcond.log'), 'utf8');
  t.equal(
    log.match(/"reason":"fill".*resync completed/g)?.length,
    2,
    'only the initial syncs moved all memory',
  );
  t.ok((await cluster.replica(node)).sync.last.every(({ based, reason }) => based || reason === 'fill'));

  const results = JSON.parse((await falcon('verify', cluster.directory, '--json')).out) as VerifyResult[];
  t.same(
    results.map(({ findings }) => findings?.differing),
    [0, 0],
    'no page differs',
  );
  const disks = await falcon('verify', cluster.directory, '--disks');
  t.equal(disks.status, 0, disks.out);
  t.notMatch(disks.out, /damaged|repaired/);
});
