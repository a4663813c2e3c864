/**
 * The last whole copy of a VM, with real guests: while the one that has it cannot be reached, nobody boots an empty guest over
 * it, unless an operator says so. A VM that ends by itself is booted again.
 */
import t from 'tap';

import type { RemoteClient } from '../../../cluster/demo/remote-client.js';
import type { ReplicaStatus } from '../../../src/api/admin/status.js';
import { sleep } from '../../../src/lib/time.js';
import { LiveCluster, falcon, runLong } from '../../support/live-cluster.js';
import { whyNoNamespaces } from '../../support/network.js';
import { expectServed } from '../../support/serving.js';
import { silentMemberMs } from '../../support/timing.js';

type Test = Parameters<Parameters<typeof t.test>[0]>[0];

const cannot = whyNoNamespaces();
const skip = cannot === null ? {} : { skip: cannot };
const answerMs = 40_000;
const fillMs = 60_000;
t.setTimeout(590_000);

t.test('the last copy of a VM', skip, async (t) => {
  const cluster = await LiveCluster.init(t, '--nodes', '3', '--name', 'last', '--fabric', 'tcp');
  cluster.configure(() => ({ timeouts: { silentMemberMs } }));
  t.match(await cluster.up(), { status: 0 });

  const allWhole = async (t: Test): Promise<void> => {
    for (const { name } of cluster.place.config.nodes)
      t.ok(await cluster.becomes(name, ({ guest }) => guest.state === 'ready', fillMs), `${name} is whole`);
  };
  const begin = async (t: Test, seed: number): Promise<RemoteClient> => {
    const client = await cluster.client(seed);
    t.teardown(() => client.stop());
    await client.say('write', answerMs);
    await expectServed(t, client);
    return client;
  };
  /** The host of the primary is out of reach, and both others are restarted: their guests are gone. */
  const leaveItAlone = async (t: Test): Promise<ReplicaStatus> => {
    const holder = await cluster.primary();
    const others = (await cluster.replicas()).filter(({ node }) => node !== holder.node);
    t.equal(cluster.net('partition', holder.node).status, 0);
    for (const other of others) cluster.signalHost(other, 'SIGKILL');
    await sleep(500);
    for (const { node } of others) t.match(await cluster.launch(node), { status: 0 });
    return holder;
  };
  const waiter = async (holder: string): Promise<ReplicaStatus | undefined> =>
    (await cluster.replicas()).find(({ bootWait }) => bootWait?.members.some(({ name }) => name === holder));

  await t.test('it is waited for, and goes on', async (t) => {
    await allWhole(t);
    const client = await begin(t, 41);
    await client.say('rest', answerMs);
    const holder = await leaveItAlone(t);
    await sleep(silentMemberMs + 3000);
    const waits = await waiter(holder.node);
    t.match(waits, { gate: 'closed', bootWait: { bootAt: null, members: [{ name: holder.node }] } });
    for (const one of await cluster.replicas())
      t.equal(one.guest.state, one.node === holder.node ? 'ready' : 'none', `the guest of ${one.node}`);
    const status = await falcon('status', cluster.directory);
    t.match(status.out, `${holder.node} may have the newest state`);
    const asked = await falcon('boot', cluster.directory);
    t.match(asked, { status: 2, err: /--yes is missing/ }, 'nothing is given up without a word');
    t.equal(cluster.net('heal', holder.node).status, 0);
    const next = await cluster.primary(holder.view, fillMs);
    t.equal(next.node, holder.node, 'the one that has it leads');
    await client.say('write', answerMs);
    await expectServed(t, client);
    await allWhole(t);
    await client.say('rest', answerMs);
    t.match(await client.say('verify', answerMs), { wrong: 0, lost: 0, alive: true });
  });

  await t.test('it is given up on a word, and ends when it is back', async (t) => {
    const holder = await leaveItAlone(t);
    let waits = await waiter(holder.node);
    for (let i = 0; i < 100 && waits === undefined; i++) {
      await sleep(100);
      waits = await waiter(holder.node);
    }
    t.ok(waits, 'the VM waits');
    const wrong = await falcon('boot', cluster.directory, '--node', waits!.node, '--yes');
    t.match(wrong, { status: 8, err: /BOOT_REFUSED/ }, 'only what is waited for is given up');
    const booted = await falcon('boot', cluster.directory, '--yes');
    t.match(booted, {
      status: 0,
      out: /the VM boots again/,
      err: new RegExp(`${holder.node}: .*; it answers here`),
    });
    t.not((await cluster.primary(holder.view, fillMs)).node, holder.node);
    await begin(t, 42);
    t.equal(cluster.net('heal', holder.node).status, 0);
    t.ok(
      await cluster.becomes(holder.node, ({ guest }) => guest.syncOp > 0, fillMs),
      'it is a copy of the new one',
    );
    t.match(await falcon('boot', cluster.directory, '--yes'), { status: 8, err: /BOOT_REFUSED/ });
  });

  await t.test('a VM that is shut down from inside is booted again', async (t) => {
    await allWhole(t);
    const { vm, cluster: name } = cluster.place.config;
    if (vm.kind !== 'qemu') throw new Error('there is no guest');
    const before = await cluster.primary();
    const script = `const s = require('net').connect(${vm.port}, '${vm.address}', () => s.write('SHUTDOWN NOSAVE\\r\\n'));
      s.on('error', () => {}); setTimeout(() => process.exit(0), 1000);`;
    const netns = `falcon-${name.slice(-8)}-client`;
    await runLong('ip', ['netns', 'exec', netns, process.execPath, '-e', script]);
    t.ok(
      await cluster.becomes(before.node, ({ guest }) => guest.state !== 'ready', fillMs),
      'its guest has ended',
    );
    await cluster.primary(0, fillMs);
    await begin(t, 43);
    await allWhole(t);
  });

  t.match(await cluster.down(), { status: 0 });
  t.same(cluster.leftovers(), []);
});
