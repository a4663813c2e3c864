/** A spare backup behind a slow link is left behind, and returns when the guest is quiet. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

import { waitUntil } from '../../../src/lib/time.js';
import { inBackground } from '../../support/network-suite/scenario.js';
import { Site } from '../../support/network-suite/site.js';
import { writers } from '../../support/network-suite/writers.js';
import { whyNoNamespaces } from '../../support/network.js';
import { withProtection } from '../../support/steps/bed.js';

const timeout = 600_000;
t.setTimeout(timeout);

void t.test('a spare backup behind 20 Mbit/s', { skip: whyNoNamespaces() ?? false, timeout }, async (t) => {
  const site = await Site.start(t, { kind: 'auto' });
  const { cluster } = site;
  await withProtection(cluster);
  const soon = (holds: () => boolean | Promise<boolean>): Promise<boolean> =>
    waitUntil(holds, { timeoutMs: 200_000, everyMs: 200 });

  await site.guest(writers.prepare);
  const areBothFed = async (): Promise<boolean> => (await cluster.primary()).backups?.passive.length === 2;
  t.ok(await soon(areBothFed), 'both backups are in the stream');

  const primary = await cluster.primary();
  const spare = (await cluster.replicas()).find(({ node }) => node !== primary.node)!;
  const log = (): string => readFileSync(join(cluster.directory, primary.node, 'falcond.log'), 'utf8');
  const standing = async (): Promise<string | undefined> =>
    (await cluster.primary()).protection?.members.find(({ node }) => node === spare.node)?.standing;
  await site.slowDown(spare, '20mbit');
  await site.guest(inBackground(`while [ ! -e /tmp/stop ]; do ${writers.rewrite(1)}; done`));
  t.ok(await soon(() => log().includes('too far behind')), 'it leaves the stream', { log: log() });
  const tolerated = new Set<number | undefined>();
  const hasTried = async (): Promise<boolean> => {
    const { protection, sync } = await cluster.primary();
    tolerated.add(protection?.tolerated);
    return (sync.active?.rounds ?? 0) > 3;
  };
  t.ok(await soon(hasTried), 'its resync does not converge');
  t.notMatch(log(), /"percent":[1-9]/, 'and the guest is not throttled for it');
  t.same([...tolerated], [1], 'the other backup protects the VM');

  await site.guest('touch /tmp/stop');
  t.ok(await soon(async () => (await standing()) === 'in-sync'), 'it returns');
  t.notMatch(log(), /unreachable/, 'heartbeats have reached it all the time');
});
