/** Far more connections than the flow table holds survive a failover with default settings, whether idle or busy. */
import t from 'tap';

import { waitUntil } from '../../../src/lib/time.js';
import { inBackground, program } from '../../support/network-suite/scenario.js';
import { guestAddress, Site } from '../../support/network-suite/site.js';
import { whyNoNamespaces } from '../../support/network.js';

const half = '15000';
const timeout = 900_000;
t.setTimeout(timeout);

void t.test('30,000 connections', { skip: whyNoNamespaces() ?? false, timeout }, async (t) => {
  const site = await Site.start(t, { kind: 'auto', vm: { memoryMiB: 1024 } });
  const redis =
    "redis-server --port 6380 --protected-mode no --save '' --maxclients 31000 --tcp-backlog 4096";
  await site.guest(`${inBackground(`ulimit -n 32000; ${redis}`)}
    until netstat -ltn | grep -q :6380; do usleep 50000; done`);
  await site.run('client', 'sh', '-c', 'echo 1024 65535 >/proc/sys/net/ipv4/ip_local_port_range');
  const start = async () => {
    const clients = site.session('client', ...program('many-clients'), guestAddress, '6380', half);
    const areOpen = async (): Promise<boolean> => (await clients.request('opened')) === half;
    t.ok(await waitUntil(areOpen, { timeoutMs: 300_000, everyMs: 500 }), `${half} are open`);
    t.equal(await clients.request('ping'), half);
    return clients;
  };
  const idle = await start();
  const busy = await start();

  let failsOver = true;
  const rounds = (async () => {
    const answers = new Set<string>();
    while (failsOver) answers.add(await busy.request('ping'));
    return [...answers];
  })();
  await site.failOver().finally(() => (failsOver = false));
  t.same(await rounds, [half], 'the busy ones are answered throughout');
  t.equal(await idle.request('ping'), half, 'and the idle ones afterwards');
});
