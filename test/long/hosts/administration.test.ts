/** Two servers and a witness are upgraded from the package of 0.4.0, patched by the manual's play, and get a new secret and new addresses. */
import { execFileSync } from 'node:child_process';
import { copyFileSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import t, { type Test } from 'tap';

import { RemoteClient } from '../../../cluster/demo/remote-client.js';
import type { ReplicaStatus } from '../../../src/api/admin/status.js';
import { loadConfig, writeConfig } from '../../../src/api/directory/cluster.js';
import { formats } from '../../../src/lib/formats.js';
import { repositoryRoot } from '../../../src/lib/root.js';
import { waitUntil } from '../../../src/lib/time.js';
import { codeBlock } from '../../deployment/site.js';
import { temporaryDirectory } from '../../support/directory.js';
import { runLong } from '../../support/live-cluster.js';
import { Machines, whyNoMachines } from '../../support/machines.js';
import { expectNothingLost, expectServed } from '../../support/serving.js';

const timeout = 3_600_000;
const vm = '10.88.0.50';
const names = ['h1', 'h2', 'h3'];
t.setTimeout(timeout);

const build = (script: string, ...args: string[]): string =>
  execFileSync(script, args, { encoding: 'utf8' }).trim();

void t.test('a year of administration', { skip: whyNoMachines() ?? false, timeout }, async (t) => {
  const released = build(join(repositoryRoot, 'cluster/build/released'), '21290e8b');
  const deb = build(join(repositoryRoot, 'cluster/package/build'), '--for-tests');
  // The layer with libvirt has the Python that Ansible needs.
  const machines = await Machines.start({
    names,
    deb: build(join(released, 'cluster/package/build')),
    libvirt: true,
  });
  t.teardown(() => machines.stop());
  const scratch = temporaryDirectory(t);
  const dir = join(scratch, 'vm');
  const falcon = (verb: string, ...more: string[]) => machines.falcon(verb, dir, ...more);
  const old = (...words: string[]) =>
    machines.run([process.execPath, join(released, 'dist/src/cli/main.js'), ...words]);
  const where = ['--host', 'root@h1', '--host', 'root@h2', '--witness', 'root@h3', '--bridge', 'br0'];
  const guest = ['--address', `${vm}/24`, '--disk', '128M', '--backups', 'passive', '--accelerator', 'tcg'];
  t.match(old('init', dir, ...where, ...guest), { status: 0 });
  t.match(old('up', dir), { status: 0 });
  const client = await RemoteClient.start({
    netns: machines.operator,
    host: vm,
    port: 6379,
    seed: 5,
    depth: 1,
    thinkMs: 50,
  });
  t.teardown(() => client.stop());
  await client.say('write', 60_000);

  const step = (name: string, work: (t: Test) => Promise<void> | void) =>
    t.test(name, { timeout, bail: true }, async (t) => {
      await work(t);
      await expectServed(t, client);
      t.ok(
        await waitUntil(() => falcon('health').status === 0, { timeoutMs: 120_000, everyMs: 500 }),
        'it is protected',
      );
    });
  const moveTo = (network: string): void => {
    const config = loadConfig(dir);
    writeConfig(dir, {
      ...config,
      nodes: config.nodes.map((node, i) => ({ ...node, address: `${network}.${i + 1}` })),
    });
  };
  const changeAddresses = (verb: 'add' | 'delete', network: string): void =>
    names.forEach((name, i) => machines.output(name, `ip address ${verb} ${network}.${i + 1}/24 dev br0`));

  await step('an upgrade, host by host', async (t) => {
    for (const name of names) {
      copyFileSync(deb, join(machines.root(name), 'root/falcon.deb'));
      machines.output(name, 'dpkg --force-unsafe-io --install /root/falcon.deb');
    }
    machines.output('h1', 'systemctl restart "falcond@*"');
    t.match(falcon('restart', '--outdated'), { status: 0 });
    const hasRisen = (): boolean =>
      (JSON.parse(falcon('status', '--json').out) as ReplicaStatus[]).every(
        ({ spoken }) => spoken === formats.protocol.newest,
      );
    t.ok(await waitUntil(hasRisen, { timeoutMs: 30_000, everyMs: 500 }), 'the protocol rises');
  });

  await step("the manual's play", async (t) => {
    const [play, inventory] = [join(scratch, 'play.yml'), join(scratch, 'inventory')];
    writeFileSync(play, codeBlock('docs/operating/maintenance.md', 'With Ansible', 'yaml'));
    writeFileSync(inventory, `[falcon]\n${names.join('\n')}\n`);
    const ssh = machines.environment['FALCON_SSH']!.replace('ssh ', '');
    const boots = (): string[] =>
      names.map((name) => machines.output(name, 'cat /proc/sys/kernel/random/boot_id'));
    const before = boots();
    // The machines reach no mirror.
    const words = ['ansible-playbook', '-i', inventory, '-u', 'root', '--skip-tags', 'updates', play];
    const environment = { ANSIBLE_SSH_ARGS: ssh, ANSIBLE_HOME: scratch, LC_ALL: 'C.UTF-8' };
    const { status, out, err } = await runLong(
      'ip',
      ['netns', 'exec', machines.operator, ...words],
      environment,
      timeout,
    );
    t.equal(status, 0, 'it succeeds', { out, err });
    t.notOk(
      boots().some((id) => before.includes(id)),
      'every host has rebooted',
    );
  });

  await step('doctor names a blocked port', (t) => {
    const nft = (rules: string) =>
      execFileSync('ip', ['netns', 'exec', machines.spaceOf('h2'), 'nft', rules]);
    nft(
      'add table inet t; add chain inet t in { type filter hook input priority 0; }; add rule inet t in tcp dport 7400 ct state new tcp flags syn drop',
    );
    t.match(falcon('doctor'), { status: 1, out: /TCP port 7400 of 10.88.0.2 is blocked for h1 .* and h3/ });
    nft('delete table inet t');
  });

  await step('down stops nothing on a host without keys', (t) => {
    machines.output('h3', 'mv /root/.ssh/id_ed25519 /root/key');
    t.match(machines.ssh('h3', 'falcon down /var/lib/falcon/falcon-*'), {
      status: 4,
      err: /nothing was stopped.*Permission denied/,
    });
  });

  await step('a new secret', (t) => {
    const before = readFileSync(join(dir, 'secret'), 'utf8');
    t.match(falcon('reload', '--restart', '--new-secret'), { status: 0 });
    const now = readFileSync(join(dir, 'secret'), 'utf8');
    t.not(now, before);
    t.same(
      names.map((name) => machines.output(name, 'cat /var/lib/falcon/*/secret')),
      Array(3).fill(now),
    );
  });

  await step('new addresses beside the old ones', (t) => {
    changeAddresses('add', '10.99.0');
    moveTo('10.99.0');
    t.match(falcon('reload', '--restart'), { status: 0 });
  });

  await step('new addresses when the old ones are gone', async (t) => {
    // The VM is paused for as long as the operator takes, so the client keeps its connection without a request.
    await client.say('rest', 60_000);
    changeAddresses('delete', '10.99.0');
    changeAddresses('add', '10.98.0');
    moveTo('10.98.0');
    t.match(falcon('reload', '--restart'), { status: 0 });
    await client.say('write', 60_000);
  });
  await expectNothingLost(t, client);
});
