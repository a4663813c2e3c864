/** Which requests planned operations send, and in which order. */
import t from 'tap';

import { chooseSource, requireUntouched, whileCurrent } from '../../src/operations/archive/archive-source.js';
import { letGo } from '../../src/operations/lifecycle/leaving.js';
import { commitReplacement } from '../../src/operations/members/replacement.js';
import { memberWaitStatus } from '../../src/operations/observe/member-wait.js';
import { shutDownGuest } from '../../src/operations/lifecycle/shutdown.js';
import { powerOn } from '../../src/operations/lifecycle/vm-power.js';
import { Interrupt } from '../../src/lib/interrupt.js';
import { sleep } from '../../src/lib/time.js';
import { MockClock } from '../support/mock-clock.js';
import { rowsOf, scriptedCluster, type Situation } from '../support/verdicts.js';

const quiet = { out: () => undefined, say: () => undefined };
const stopped: Situation = { outage: 'stopped', power: { desired: 'stopped', lastHalt: 'poweroff' } };

t.test('a primary hands over, and stays until protection has moved', async (t) => {
  const cluster = scriptedCluster(
    {},
    {
      'h1 transfer-leader': { primary: 'h2', needed: { h1: 'protection' } },
      'h2 sync': { primary: 'h2' },
    },
  );
  const leaving = letGo(cluster, rowsOf({})[0]!, quiet).then(() => 'left');
  t.equal(await Promise.race([leaving, sleep(300)]), undefined);
  t.same(cluster.requests.slice(0, 2), ['h1 transfer-leader', 'h1 reserve']);
  await cluster.host('h2').ask('sync');
  t.equal(await leaving, 'left');
});

t.test('a member that the majority needs is not stopped', async (t) => {
  const situation: Situation = { standings: { h3: 'unreachable' }, needed: { h1: 'quorum', h2: 'quorum' } };
  const cluster = scriptedCluster(situation);
  for (const row of rowsOf(situation).slice(0, 2))
    await t.rejects(letGo(cluster, row, quiet), {
      code: 'STOP_REFUSED',
      detail: /no majority \(h3 is unreachable\)/,
    });
  t.notOk(cluster.requests.includes('h1 transfer-leader'));
});

t.test('down cuts the power only after a time that it was given, and reports it', async (t) => {
  const down = async (first: Situation, lastHalt: 'cut' | 'poweroff' = 'poweroff'): Promise<string> => {
    const cluster = scriptedCluster(first, {
      'h1 power': { outage: 'stopped', power: { desired: 'down', lastHalt } },
    });
    const lines: string[] = [];
    await shutDownGuest(cluster, 9000, { ...quiet, out: (line) => lines.push(line) });
    return [...cluster.requests, ...lines].join('; ');
  };
  t.equal(await down({}), 'h1 power; the guest has shut down');
  t.equal(await down({}, 'cut'), "h1 power; cut the VM's power: the guest did not shut down within 9 s");
  t.match(await down({ primary: null }), /^cut the VM's power: no primary/);
  t.equal(await down(stopped), '', 'a stopped VM stays stopped');
});

t.test('a guest that is slow to shut down, or has no primary, is left as it is', async (t) => {
  new MockClock(t).run();
  const slow = scriptedCluster({}, { 'h1 power': { power: { desired: 'down', lastHalt: null } } });
  await t.rejects(shutDownGuest(slow, null, quiet), { code: 'SHUTDOWN_TIMEOUT', detail: /after 180 s/ });
  t.same(slow.params, [{ desired: 'down', graceMs: Number.MAX_SAFE_INTEGER }, { desired: 'running' }]);
  for (const situation of [{ primary: null }, { outage: 'waiting' }] as const) {
    const cluster = scriptedCluster(situation);
    await t.rejects(shutDownGuest(cluster, null, quiet), { code: 'SHUTDOWN_REFUSED', detail: /--force/ });
    t.same(cluster.requests, []);
  }
});

t.test('only a stopped VM is powered on', async (t) => {
  const interrupt = new Interrupt();
  t.teardown(() => interrupt.dispose());
  const clusters = [stopped, {}].map((situation) => scriptedCluster(situation));
  for (const cluster of clusters) await powerOn(cluster, interrupt);
  t.same(
    clusters.map(({ params }) => params),
    [[{ desired: 'running' }], []],
  );
});

t.test('a backup reads a spare, or else the primary', (t) => {
  const source = (situation: Situation): string => chooseSource(rowsOf(situation), null).node;
  t.equal(source({}), 'h2');
  t.equal(source({ standings: { h3: 'out-of-sync' } }), 'h3');
  for (const h3 of ['witness', 'unreachable', 'syncing'] as const)
    t.equal(source({ standings: { h3 } }), 'h1');
  t.throws(() => source(stopped), { code: 'BACKUP_REFUSED' });
  t.end();
});

t.test('a backup replica is synced before it is read, and not after', async (t) => {
  const before = (situation: Situation): Promise<string> => {
    const cluster = scriptedCluster(situation);
    const [primary, backup] = rowsOf(situation);
    return whileCurrent(cluster, backup!, primary!, quiet, () =>
      Promise.resolve(cluster.requests.join(', ')),
    );
  };
  t.equal(await before({}), 'h2 reserve, h1 sync');
  const row = rowsOf({})[1]!;
  t.throws(
    () => requireUntouched(row, { ...row, guest: { ...row.guest, syncOp: 9 } }),
    /received a checkpoint/,
  );
});

t.test('the primary judges a replacement', async (t) => {
  const member = { node: 'h3', address: '10.0.0.9', incarnation: 2, ssh: null };
  const cluster = scriptedCluster({});
  await commitReplacement(cluster, rowsOf({})[0]!, member);
  t.strictSame(
    [cluster.requests, cluster.params],
    [['h1 member'], [member]],
    'though h3 still counts as connected',
  );
});

t.test('a request that waits says for what', async (t) => {
  const wait = { primary: 'h1', node: 'h2', step: 'resyncing h2' };
  const text = (situation: Situation): unknown => {
    const row = rowsOf(situation)[0]!;
    return memberWaitStatus(wait, { ...row, sync: { ...row.sync, active: null } });
  };
  t.equal(text({}), 'resyncing h2');
  t.equal(text({ standings: { h2: 'unreachable' } }), 'resyncing h2: h2 is unreachable');
  t.equal(text(stopped), 'resyncing h2: waiting for the VM to run (stopped)');
  t.match(memberWaitStatus(wait, null), /waiting for h1, which does not answer/);
});
