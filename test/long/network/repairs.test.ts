/** Active backups of a real guest are equal to the primary after 1,000 repairs, in memory and on disk. */
import t from 'tap';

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
/** Each reply is random, and is written to a random place of the disk. */
const service = [
  'while read line; do read id </proc/sys/kernel/random/uuid',
  'echo $id | dd of=/var/lib/service/ids bs=4096 seek=$((0x${id%%-*} % 512)) conv=notrunc,fsync 2>/dev/null',
  'echo $id; done',
].join('; ');

void t.test(`${repairs} repairs`, { skip: whyNoNamespaces() ?? false, timeout }, async (t) => {
  const site = await Site.start(t, { kind: 'active', disksGiB: [1] });
  const { cluster } = site;
  await site.guest(`echo '${service}' >/tmp/service`);
  await site.guest(inBackground('nc -ll -p 8 -e sh /tmp/service'));
  const { node } = await withProtection(cluster);
  const relay = `process.stdin.pipe(net.connect(8, '${guestAddress}')).pipe(process.stdout)`;
  const client = site.session('client', process.execPath, '-e', relay);

  const count = async (): Promise<number> => (await cluster.replica(node)).backups!.repairs!.count;
  const before = await count();
  let last = '';
  for (let request = 0; request < 3 * repairs && (await count()) - before < repairs; request++) {
    last = await client.request('');
    await sleep(betweenRequestsMs);
  }
  const { backups, sync } = await cluster.replica(node);
  t.ok(backups!.repairs!.count - before >= repairs, JSON.stringify(backups!.repairs));
  t.same(
    sync.last.filter(({ based, reason }) => !based && reason !== 'fill'),
    [],
    'no resync has compared all memory, which would hide a page that a repair has missed',
  );

  for (const options of [[], ['--disks']]) {
    const verified = await falcon('verify', cluster.directory, ...options);
    t.equal(verified.status, 0, verified.out);
    t.notMatch(verified.out, /damaged|repaired/);
  }
  t.match(await falcon('transfer-leader', cluster.directory), { status: 0 });
  t.equal((await site.guest(`grep -ac ${last} /var/lib/service/ids`)).trim(), '1');
});
