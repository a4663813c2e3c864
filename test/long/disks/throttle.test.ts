/** A guest that dirties its memory faster than the link carries is throttled until its resync converges. */
import { randomBytes } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';

import { falcon, LiveCluster, runLong } from '../../support/live-cluster.js';
import { run, whyNoNamespaces } from '../../support/network.js';

const cannot = whyNoNamespaces();
/** Each copy is shifted by another number of bytes, so no page is equal to an earlier one. */
const rewrites =
  "for i = 1, 1e9 do redis.call('SET', i % 8, redis.call('GETRANGE', 'noise', i % 4093, -1)) end";
t.setTimeout(300_000);

t.test('a resync over 100 Mbit/s', cannot === null ? {} : { skip: cannot }, async (t) => {
  const cluster = await LiveCluster.init(t, '--fabric', 'tcp');
  const { directory, config } = cluster.place;
  t.match(await cluster.up(), { status: 0 });
  const netns = (name: string): string => `falcon-${config.cluster.slice(-8)}-${name}`;
  const noise = join(directory, 'noise');
  writeFileSync(noise, randomBytes(2 << 20));
  const inClient = (line: string, argument: string, ms: number) =>
    runLong(
      'ip',
      [
        'netns',
        'exec',
        netns('client'),
        'sh',
        '-c',
        `exec redis-cli -h "$0" ${line}`,
        config.vm.address,
        argument,
      ],
      {},
      ms,
    );
  t.match(await inClient('-x SET noise <"$1"', noise, 60_000), { out: /OK/ });
  await inClient('EVAL "$1" 0', rewrites, 2000);

  const primary = await cluster.primary();
  const target = (primary.index + 1) % config.nodes.length;
  const shape = ['root', 'tbf', 'rate', '100mbit', 'burst', '128k', 'latency', '20ms'];
  t.match(run('tc', '-n', netns('lan'), 'qdisc', 'add', 'dev', `rep${target + 1}`, ...shape), { status: 0 });
  const synced = await falcon('sync', directory, '--node', config.nodes[target]!.name);
  t.equal(synced.status, 0, `${synced.out}${synced.err}`.trim());

  const log = readFileSync(join(directory, primary.node, 'falcond.log'), 'utf8');
  const steps = [...log.matchAll(/"percent":(\d+)/g)].map(([, percent]) => Number(percent));
  t.ok(Math.max(...steps) >= 50, `it was throttled: ${steps.join(', ')} %`);
  t.equal(steps.at(-1), 0, 'and runs at full speed again');
});
