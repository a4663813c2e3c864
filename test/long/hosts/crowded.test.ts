/** Three VMs whose replicas all run on one core: beside hogs, under load, and when a host of all three dies and returns. */
import { execFileSync, spawn } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';

import t, { type Test } from 'tap';

import { waitUntil } from '../../../src/lib/time.js';
import { falcon, LiveCluster } from '../../support/live-cluster.js';
import { whyNoNamespaces } from '../../support/network.js';
import { expectNothingLost, expectServed } from '../../support/serving.js';
import { answerMs, withProtection } from '../../support/steps/bed.js';

const timeout = 900_000;
const options = { timeout };
t.setTimeout(timeout);

/** The daemons, guests and clients that it starts inherit the affinity. */
function confineThisProcess(): void {
  const [, core] = /^Cpus_allowed_list:.*?(\d+)$/m.exec(readFileSync('/proc/self/status', 'utf8'))!;
  execFileSync('taskset', ['--all-tasks', '--cpu-list', '--pid', core!, String(process.pid)]);
}

/** Each has a session of its own, and so the same share as a daemon. */
function startHogs(t: Test, count: number): void {
  for (let started = 0; started < count; started++) {
    const hog = spawn('sh', ['-c', `while kill -0 ${process.pid}; do :; done`], {
      detached: true,
      stdio: 'ignore',
    });
    t.teardown(() => hog.kill('SIGKILL'));
  }
}

async function startVm(t: Test): Promise<LiveCluster> {
  const cluster = await LiveCluster.init(t, '--fabric', 'tcp', '--lan', 'learn', '--backups', 'passive');
  cluster.configure(({ nodes }) => ({ nodes: nodes.with(2, { ...nodes[2]!, vm: false }) }));
  t.match(await cluster.up(), { status: 0 });
  await withProtection(cluster);
  return cluster;
}

async function startClient(t: Test, vm: LiveCluster): ReturnType<LiveCluster['client']> {
  const client = await vm.client(70);
  t.teardown(() => client.stop());
  await client.say('write', answerMs);
  return client;
}

function healthBecomes(vm: LiveCluster, line: RegExp): Promise<boolean> {
  const matches = async (): Promise<boolean> => line.test((await falcon('health', vm.directory)).out);
  return waitUntil(matches, { timeoutMs: 120_000, everyMs: 1000 });
}

async function expectTurns(t: Test, vms: readonly LiveCluster[]): Promise<void> {
  const primaries = await Promise.all(vms.map(withProtection));
  const resyncs = primaries
    .map(({ sync }) => sync.last.findLast(({ reason, ok }) => reason === 'fill' && ok)!)
    .map(({ at, durationMs }) => ({ from: Date.parse(at), to: Date.parse(at) + durationMs }))
    .sort((a, b) => a.from - b.from);
  t.comment(JSON.stringify(resyncs));
  t.ok(
    resyncs.slice(1).every(({ from }, before) => from >= Math.floor(resyncs[before]!.to) - 1),
    'none overlap',
  );
}

void t.test('a crowded core', { skip: whyNoNamespaces() ?? false, timeout }, async (t) => {
  confineThisProcess();
  const first = await startVm(t);
  const clients = [await startClient(t, first)];

  await t.test('hogs cause no election, and health names the shortage', options, async (t) => {
    const { view } = await first.primary();
    startHogs(t, 6);
    t.ok(await healthBecomes(first, /^PROTECTED: .*CPU shortage on /));
    await expectServed(t, clients[0]!);
    t.equal((await first.primary()).view, view);
  });

  await clients[0]!.say('rest', answerMs);
  const vms = [first, await startVm(t), await startVm(t)];
  for (const vm of vms.slice(1)) clients.push(await startClient(t, vm));
  await clients[0]!.say('write', answerMs);

  await t.test('all VMs fail over under load, and their resyncs take turns', options, async (t) => {
    for (const client of clients) await expectServed(t, client);
    const dead = await Promise.all(vms.map(withProtection));
    vms.forEach((vm, at) => vm.signalHost(dead[at]!, 'SIGKILL'));
    await Promise.all(vms.map((vm, at) => vm.primary(dead[at]!.view)));
    for (const client of clients) await expectServed(t, client);
    await Promise.all(clients.map((client) => expectNothingLost(t, client)));
    for (const started of await Promise.all(
      vms.map((vm, at) => vm.up('--node', dead[at]!.node, '--no-wait')),
    ))
      t.match(started, { status: 0 });
    await expectTurns(t, vms);
  });

  await t.test('they recover, and no member was taken for faulty', options, async (t) => {
    for (const vm of vms) {
      t.ok(await healthBecomes(vm, /^PROTECTED: (?!.*CPU shortage)/));
      for (const { name } of vm.place.config.nodes) {
        const log = readFileSync(join(vm.directory, name, 'falcond.log'), 'utf8');
        t.notMatch(log, /QEMU_HUNG|VOLUME_FAILED|LINK_DOWN|LAN_SILENT/);
      }
    }
  });
});
