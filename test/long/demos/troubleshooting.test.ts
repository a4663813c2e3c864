/** Provokes each symptom of the troubleshooting page. The commands must print what it quotes, and its remedy must work. */
import { readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';

import t from 'tap';
import type { Test } from 'tap';

import { cutOneWay, failSwitch, hang, slowDown } from '../../../cluster/faults/gray-faults.js';
import { SlowFsync } from '../../../cluster/faults/slow-fsync.js';
import { fillVolume, whyNoVolumes } from '../../../cluster/faults/volumes.js';
import type { ReplicaStatus } from '../../../src/api/admin/status.js';
import { repositoryRoot } from '../../../src/lib/root.js';
import { waitUntil } from '../../../src/lib/time.js';
import { cli, falcon, LiveCluster, runLong } from '../../support/live-cluster.js';
import { whyNoNamespaces } from '../../support/network.js';
import { redisCli, withPassive } from '../../support/passive.js';
import { mountVolumes } from '../../support/power-cut.js';
import { answerMs, fillMs, withProtection } from '../../support/steps/bed.js';

const timeout = 1_200_000;
t.setTimeout(timeout);

/** Names of members and figures differ between the page and a run. */
const general = (text: string): string => text.replace(/\d+(\.\d+)?/g, 'N');
const page = general(readFileSync(join(repositoryRoot, 'docs/operating/troubleshooting.md'), 'utf8'));

interface Scene {
  readonly cluster: LiveCluster;
  readonly clusterId: string;
  readonly fsync: SlowFsync;
  readonly primary: ReplicaStatus;
  readonly backups: readonly [ReplicaStatus, ReplicaStatus];
  /** The page has each of the quotes, and the command soon prints them. */
  readonly prints: (verb: string, ...quotes: string[]) => Promise<void>;
  /** The command succeeds. */
  readonly run: (verb: string, ...args: string[]) => Promise<void>;
}

async function sceneOf(t: Test, cluster: LiveCluster, fsync: SlowFsync): Promise<Scene> {
  const { directory } = cluster;
  await withProtection(cluster);
  const primary = await withPassive(cluster, 2);
  const [one, other] = (await cluster.replicas()).filter(({ node }) => node !== primary.node);
  const prints: Scene['prints'] = async (verb, ...quotes) => {
    let printed = '';
    const hasAll = async (): Promise<boolean> => {
      const { out } = await runLong(process.execPath, [cli, verb, directory]);
      printed = out.replaceAll(directory, '/srv/db');
      return quotes.every((quote) => general(printed).includes(general(quote)));
    };
    for (const quote of quotes) t.ok(page.includes(general(quote)), `the page has: ${quote}`);
    const found = await waitUntil(hasAll, { timeoutMs: fillMs, everyMs: 500 });
    t.ok(found, `falcon ${verb} prints that`, { printed });
  };
  const run: Scene['run'] = async (verb, ...args) =>
    void t.match(await falcon(verb, directory, ...args), { status: 0 }, `falcon ${verb}`);
  const clusterId = cluster.place.config.cluster.slice(-8);
  return { cluster, clusterId, fsync, primary, backups: [one!, other!], prints, run };
}

type Symptom = (scene: Scene, t: Test) => Promise<void>;

const withClient =
  (symptom: Symptom): Symptom =>
  async (scene, t) => {
    const client = await scene.cluster.client(1, 1, { thinkMs: 10 });
    t.teardown(() => client.stop());
    await client.say('write', answerMs);
    await symptom(scene, t);
  };

const symptoms: Record<string, Symptom> = {
  async 'a member is unreachable, and its resync is slow'({ cluster, clusterId, backups, prints, run }) {
    const { node } = backups[0];
    cluster.signalHost(backups[0], 'SIGKILL');
    await prints('health', 'UNPROTECTED: h2 is unreachable. Run: falcon up /srv/db --node h2');
    await prints('status', 'DAEMON_UNREACHABLE  no       no     -        the primary cannot reach it');
    const repair = slowDown({ clusterId, node, network: 'rep0' }, '20mbit');
    await run('up', '--node', node, '--no-wait');
    await prints('health', 'h2 is syncing', 'resyncing h2, 56 % of');
    repair();
  },

  async 'there is no majority'({ cluster, backups, prints, run }) {
    for (const backup of backups) await cluster.kill(backup);
    await prints(
      'health',
      'DOWN: no host serves: electing a primary needs 2 of the 3 members; h2 and h3 are unreachable. ' +
        'Run: falcon up /srv/db --node h3 --no-wait && falcon up /srv/db --node h2 --no-wait',
    );
    for (const { node } of backups) await run('up', '--node', node, '--no-wait');
  },

  async 'no replica is running'({ cluster, primary, backups, prints, run }) {
    for (const replica of [...backups, primary]) await cluster.kill(replica);
    await prints('health', 'DOWN: no replica is running', 'Run: falcon up /srv/db');
    await run('up');
  },

  async 'the VM waits for the newest state'({ cluster, primary, backups, prints, run }) {
    for (const backup of backups) cluster.signalHost(backup, 'SIGKILL');
    await cluster.kill(primary);
    for (const { node } of backups) await run('up', '--node', node, '--no-wait');
    await prints(
      'health',
      'DOWN: the VM waits for the newest state, last known on h3',
      'the paused guest of h3 is kept (it waits for its daemon)',
      'Run: falcon up /srv/db --node h3',
    );
    await run('up', '--node', primary.node);
  },

  async 'the VM hangs'({ primary, backups, prints }) {
    const repair = hang(...[primary, ...backups].map(({ guest }) => guest.pid!));
    await prints(
      'health',
      'DOWN: the VM hangs, and no backup can take its place; ',
      'faulty (QEMU_HUNG: its QEMU does not respond)',
    );
    repair();
  },

  async 'the state is unknown'({ primary, backups, prints }) {
    const repair = hang(...[primary, ...backups].map(({ pid }) => pid));
    await prints('health', 'UNKNOWN:', 'no replica responds');
    repair();
  },

  async 'a member is faulty'({ cluster, backups, prints }) {
    const repair = fillVolume(join(cluster.directory, backups[0].node));
    await prints(
      'health',
      'UNPROTECTED: h3 is faulty (LOG_VOLUME_FULL: the volume of its log is full)',
      'Run: falcon doctor /srv/db',
    );
    repair();
  },

  async 'a guest is frozen'({ primary: { node }, prints, run }) {
    const fault = ['--severity', 'fatal', '--source', 'smartd', '--detail', 'DIMM 3 has lost a row'];
    await run('report', '--node', node, ...fault);
    await prints(
      'health',
      'PROTECTED: the VM tolerates 1 host failure; h1 is faulty',
      'Run: falcon events /srv/db --node h1',
    );
    await prints(
      'status',
      ': GUEST_FROZEN smartd: DIMM 3 has lost a row',
      'To discard it and resync the replica: falcon discard /srv/db --node h1',
    );
    await run('report', '--node', node, '--severity', 'mended');
    await run('discard', '--node', node);
  },

  async 'a member cannot join'({ cluster, backups, prints, run }) {
    const { timing } = cluster.place.config;
    await cluster.kill(backups[0]);
    cluster.configure(() => ({ timing: { ...timing, leaseMs: timing.leaseMs - 1 } }));
    await cluster.launch(backups[0].node);
    cluster.configure(() => ({ timing }));
    await prints('status', 'h2 refuses h3: SETTINGS_DIFFER: timing.leaseMs is 40 on h2 and 200 on h3');
    await cluster.kill(await cluster.replica(backups[0].node));
    await run('up', '--node', backups[0].node);
  },

  "clients' frames do not reach a host": withClient(async ({ clusterId, backups, prints }) => {
    const repair = cutOneWay({ clusterId, node: backups[0].node, network: 'lan0' }, 'in');
    await prints('status', "LAN_SILENT: h2's tap receives no frames for the VM");
    repair();
  }),

  async 'a path is down'({ clusterId, prints }) {
    const repair = failSwitch(clusterId);
    await prints('health', 'the path from h2 (10.0.0.2) to h1 (10.0.0.1) is down');
    repair();
  },

  async 'elections are frequent'({ cluster, prints }) {
    for (let left = 3; left > 0; left--) {
      const { pid, view } = await withProtection(cluster);
      const repair = hang(pid);
      await cluster.primary(view, fillMs).finally(repair);
    }
    await prints('health', '4 unplanned elections in 15 minutes', 'Run: falcon events /srv/db');
  },

  'the VM is slow': withClient(async ({ clusterId, fsync, backups, prints }) => {
    const repair = fsync.delay(`falcon-${clusterId}-${backups[0].node}`, 100);
    await prints('health', 'slow storage on h2 (an fsync takes 100 ms)');
    repair();
  }),

  async 'the VM is stopped'({ cluster, prints, run }) {
    // The service is the guest's only job, so the guest powers off without it.
    await redisCli(cluster, 'SHUTDOWN', 'NOSAVE');
    await prints('health', 'STOPPED: the VM powered itself off', 'Run: falcon up /srv/db');
    await run('up');
  },
};

void t.test('troubleshooting', { skip: whyNoNamespaces() ?? whyNoVolumes() ?? false, timeout }, async (t) => {
  const cluster = await LiveCluster.init(t, '--fabric', 'tcp', '--backups', 'passive');
  cluster.configure(({ vm }) => ({ vm: { ...vm, onPoweroff: 'stop' } }));
  mountVolumes(t, cluster);
  const fsync = new SlowFsync(join(dirname(cluster.directory), 'fsync'));
  process.env['LD_PRELOAD'] = fsync.library;
  t.teardown(() => delete process.env['LD_PRELOAD']);
  t.match(await cluster.up(), { status: 0 });
  for (const [name, symptom] of Object.entries(symptoms)) {
    await t.test(name, { timeout: 300_000 }, async (t) => {
      await symptom(await sceneOf(t, cluster, fsync), t);
      await t.resolves(withProtection(cluster), 'the VM is protected again');
    });
  }
});
