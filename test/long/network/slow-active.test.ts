/** With active backups and a service whose every reply needs a resync, output does not rely on the backup whose link has turned slow. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

import type { SyncRecord } from '../../../src/api/admin/status.js';
import { inBackground } from '../../support/network-suite/scenario.js';
import { guestAddress, Site } from '../../support/network-suite/site.js';
import { writers } from '../../support/network-suite/writers.js';
import { whyNoNamespaces } from '../../support/network.js';
import { withProtection } from '../../support/steps/bed.js';

const timeout = 600_000;
t.setTimeout(timeout);

const requests = 30;
/** The reply is the guest's clock in nanoseconds, and 4 MiB of its memory depend on it. */
const service = [
  'while read line; do set -- $(grep -m 1 "now at" /proc/timer_list)',
  'dd if=/tmp/a of=/tmp/c bs=$((65537 + $3 % 1000)) skip=1 count=64 conv=notrunc 2>/dev/null',
  'echo $3; done',
].join('; ');

void t.test('the link turns slow', { skip: whyNoNamespaces() ?? false, timeout }, async (t) => {
  const site = await Site.start(t, { kind: 'active' });
  const { cluster } = site;
  await site.guest(`${writers.prepare}; echo '${service}' >/tmp/service`);
  await site.guest(inBackground('nc -ll -p 8 -e sh /tmp/service'));
  const primary = await withProtection(cluster);
  const relay = `process.stdin.pipe(net.connect(8, '${guestAddress}')).pipe(process.stdout)`;
  const client = site.session('client', process.execPath, '-e', relay);

  /** Returns the resyncs that output has waited for to their end. */
  const serve = async (phase: string): Promise<SyncRecord[]> => {
    const since = Date.now();
    const waits: number[] = [];
    const awaited = new Map<number, SyncRecord>();
    for (let request = 0; request < requests; request++) {
      const began = performance.now();
      await client.request('');
      waits.push(Math.round(performance.now() - began));
      for (const record of (await cluster.primary()).sync.last)
        if (record.ok && record.reason === 'asked' && Date.parse(record.at) > since)
          awaited.set(record.op, record);
    }
    t.comment(`${phase}: replies took ${waits.join(' ')} ms`);
    return [...awaited.values()];
  };

  const slow = (await serve('fast links')).at(-1)!.target;
  await site.slowDown(await cluster.replica(slow), '20mbit');
  const peers = (await serve(`${slow} behind 20 Mbit/s`)).map(({ target }) => target);
  t.ok(peers.length > requests / 2, `output has waited for ${peers.length} resyncs`);
  t.notOk(peers.includes(slow), 'none of the slow backup, although it had served the last one');
  const log = readFileSync(join(cluster.directory, primary.node, 'falcond.log'), 'utf8');
  t.notMatch(log, /"percent":[1-9]/, 'the guest is not throttled');
  t.match(await cluster.primary(), { node: primary.node, protection: { tolerated: 1 } });
});
