/** With active backups and a service whose every reply needs a checkpoint, output does not rely on the backup whose link has turned slow. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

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

  /** Returns the in-sync backups after each reply. */
  const serve = async (phase: string): Promise<string[][]> => {
    const waits: number[] = [];
    const inSync: string[][] = [];
    for (let request = 0; request < requests; request++) {
      const began = performance.now();
      await client.request('');
      waits.push(Math.round(performance.now() - began));
      inSync.push((await cluster.primary()).release.inSync!.filter((node) => node !== primary.node));
    }
    t.comment(`${phase}: replies took ${waits.join(' ')} ms`);
    return inSync;
  };

  const slow = (await serve('fast links')).at(-1)!.at(-1)!;
  await site.slowDown(await cluster.replica(slow), '20mbit');
  const inSync = await serve(`${slow} behind 20 Mbit/s`);
  t.ok(
    inSync.every((backups) => backups.some((node) => node !== slow)),
    'the fast backup has covered each reply',
  );
  const awaited = inSync.filter((backups) => backups.includes(slow)).length;
  t.ok(awaited < requests / 4, `the slow one was in sync after ${awaited} replies`);
  const log = readFileSync(join(cluster.directory, primary.node, 'falcond.log'), 'utf8');
  t.notMatch(log, /"percent":[1-9]/, 'the guest is not throttled');
  t.match(await cluster.primary(), { node: primary.node, protection: { tolerated: 1 } });
});
