/** Provokes each symptom of the troubleshooting page. `health` must print what the page quotes, and its advice must help. */
import { dirname, join } from 'node:path';

import t, { type Test } from 'tap';

import { cutOneWay, failSwitch, hang, slowDown } from '../../faults/gray-faults.js';
import { SlowFsync } from '../../faults/slow-fsync.js';
import { fillVolume, whyNoVolumes } from '../../faults/volumes.js';
import type { ReplicaStatus } from '../../../src/api/admin/status.js';
import { quoted } from '../../../src/lib/shell.js';
import { type Act, Operator } from '../../support/advice.js';
import { startProgram } from '../../support/consoles.js';
import { cli, falcon, LiveCluster, runLong } from '../../support/live-cluster.js';
import { whyNoNamespaces } from '../../support/network.js';
import { redisCli, withPassive } from '../../support/passive.js';
import { mountVolumes } from '../../support/power-cut.js';
import { answerMs, fillMs, withProtection } from '../../support/steps/bed.js';

const timeout = 1_200_000;
t.setTimeout(timeout);

/** Defines `falcon` for a shell. */
const withFalcon = (line: string): string[] => [
  '-c',
  `falcon() { ${quoted(process.execPath)} ${quoted(cli)} "$@"; }; ${line}`,
];

interface Scene {
  readonly cluster: LiveCluster;
  readonly clusterId: string;
  readonly fsync: SlowFsync;
  readonly primary: ReplicaStatus;
  readonly backups: readonly [ReplicaStatus, ReplicaStatus];
  readonly operator: Operator;
  /** The page has each of the quotes, and `falcon status` soon prints them. */
  readonly statusHas: (...quotes: string[]) => Promise<void>;
  /** A command that provokes a symptom. It succeeds. */
  readonly run: (verb: string, ...args: string[]) => Promise<void>;
}

async function sceneOf(t: Test, cluster: LiveCluster, fsync: SlowFsync): Promise<Scene> {
  const { directory } = cluster;
  await withProtection(cluster);
  const primary = await withPassive(cluster, 2);
  const [one, other] = (await cluster.replicas()).filter(({ node }) => node !== primary.node);
  const operator = new Operator(t, directory, (line) => runLong('sh', withFalcon(line)));
  const statusHas: Scene['statusHas'] = (...quotes) =>
    operator.reads(async () => (await falcon('status', directory)).out, quotes);
  const run: Scene['run'] = async (verb, ...args) =>
    void t.match(await falcon(verb, directory, ...args), { status: 0 }, `falcon ${verb}`);
  const clusterId = cluster.place.config.cluster.slice(-8);
  return { cluster, clusterId, fsync, primary, backups: [one!, other!], operator, statusHas, run };
}

/** Returns a part of the reason that must be gone afterwards; by default, all about members. */
type Symptom = (scene: Scene, t: Test) => Promise<RegExp | void>;

const withClient =
  (symptom: Symptom): Symptom =>
  async (scene, t) => {
    const client = await scene.cluster.client(1, 1, { thinkMs: 10 });
    t.teardown(() => client.stop());
    await client.say('write', answerMs);
    return symptom(scene, t);
  };

/** Repairs a member only if the first group of `asked` names it. */
function onNamed(asked: RegExp, repairs: Readonly<Record<string, () => void>>): Act {
  return { asked, does: (names) => names.match(/h\d/g)?.forEach((node) => repairs[node]?.()) };
}

const symptoms: Record<string, Symptom> = {
  async 'the primary is dead'({ cluster, primary, operator, statusHas }, t) {
    cluster.signalHost(primary, 'SIGKILL');
    await statusHas('DAEMON_UNREACHABLE  no       no     -        the primary cannot reach it');
    const { servesOn } = await operator.follows({
      quotes: ['UNPROTECTED: the VM serves on h1; h2 is unreachable. Run: falcon up /srv/db --node h2'],
    });
    t.equal(servesOn, (await cluster.primary()).node);
  },

  async 'a resync is slow'({ cluster, clusterId, backups: [backup], operator, run }, t) {
    cluster.signalHost(backup, 'SIGKILL');
    await cluster.kill(backup);
    const repair = slowDown({ clusterId, node: backup.node, network: 'rep0' }, '20mbit');
    await run('up', '--node', backup.node, '--no-wait');
    const { remedy } = await operator.sees(
      'h2 is syncing',
      'resyncing h2, 56 % of',
      'Run: falcon status /srv/db --watch',
    );
    const watch = startProgram(t, process.execPath, [cli, ...remedy!.split(' ').slice(1)]);
    await t.resolves(watch.out.expect(/syncing, \d+ % of/), 'the command shows the progress');
    repair();
    await t.resolves(
      watch.out.expect(
        /^PROTECTED: the VM tolerates 1 replica failure, but one machine holds all replicas(?!; h\d is)/m,
      ),
      'and the end',
    );
  },

  async 'there is no majority'({ cluster, backups, operator }) {
    for (const backup of backups) await cluster.kill(backup);
    await operator.follows({
      quotes: [
        'DOWN: no host serves: electing a primary needs 2 of the 3 members; h2 and h3 are unreachable. ' +
          'Run: falcon up /srv/db --node h2 --no-wait && falcon up /srv/db --node h3 --no-wait',
      ],
    });
  },

  async 'no replica is running'({ cluster, primary, backups, operator }) {
    for (const replica of [...backups, primary]) await cluster.kill(replica);
    await operator.follows({ quotes: ['DOWN: no replica is running', 'Run: falcon up /srv/db'] });
  },

  async 'the VM waits for the newest state'({ cluster, primary, backups, operator, run }) {
    for (const backup of backups) cluster.signalHost(backup, 'SIGKILL');
    await cluster.kill(primary);
    for (const { node } of backups) await run('up', '--node', node, '--no-wait');
    await operator.follows({
      quotes: [
        'DOWN: the VM waits for the newest state, last known on h3',
        'the paused guest of h3 is kept (it waits for its daemon)',
        'Run: falcon up /srv/db --node h3',
      ],
    });
  },

  async 'the VM hangs'({ primary, backups, operator }) {
    const repairs = [primary, ...backups].map(({ node, guest }) => [node, hang(guest.pid!)] as const);
    await operator.follows({
      quotes: [
        'DOWN: the VM hangs, and no backup can take its place; h1, h2 and h3 are faulty (QEMU_HUNG: its QEMU does not respond)',
        'Check h1, h2 and h3 for a stopped QEMU process or hung storage',
      ],
      act: onNamed(/^Check (.*) for a stopped QEMU/, Object.fromEntries(repairs)),
    });
  },

  async 'the state is unknown'({ primary, backups, operator }) {
    const repairs = [primary, ...backups].map(({ node, pid }) => [node, hang(pid)] as const);
    await operator.follows({
      quotes: ['UNKNOWN:', 'no replica responds', 'for a stopped falcond process, hung storage or overload'],
      act: onNamed(/^Check (.*) for a stopped falcond/, Object.fromEntries(repairs)),
    });
  },

  async 'a member is faulty'({ cluster, backups, operator }) {
    const full = join(cluster.directory, backups[0].node);
    const repair = fillVolume(full);
    await operator.follows({
      quotes: [
        'UNPROTECTED: h3 is faulty (LOG_VOLUME_FULL: the volume of its log is full)',
        'Free space on h3, in the file system of /srv/db/h3',
      ],
      act: { asked: /^Free space .* of (\S+),/, does: (path) => path === full && repair() },
    });
  },

  async 'a guest is frozen'({ primary: { node }, operator, statusHas, run }) {
    const fault = ['--severity', 'fatal', '--source', 'smartd', '--detail', 'DIMM 3 has lost a row'];
    await run('report', '--node', node, ...fault);
    await statusHas(
      ': GUEST_FROZEN smartd: DIMM 3 has lost a row',
      'To discard it and resync the replica: falcon discard /srv/db --node h1',
    );
    await operator.follows({
      quotes: [
        'PROTECTED: the VM tolerates 1 host failure; h1 is faulty',
        'Run: falcon discard /srv/db --node h1',
      ],
      // The reported fault has no cause here that could be repaired.
      act: {
        asked: /^Repair what froze its guest \(.*DIMM 3.* falcon dump/,
        does: () => run('dump', '--node', node),
      },
    });
  },

  async 'a member cannot join'({ cluster, backups: [backup], operator, statusHas }) {
    const { timing } = cluster.place.config;
    await cluster.kill(backup);
    cluster.configure(() => ({ timing: { ...timing, leaseMs: timing.leaseMs - 1 } }));
    await cluster.launch(backup.node);
    await statusHas('h2 refuses h3: SETTINGS_DIFFER: timing.leaseMs is 40 on h2 and 200 on h3');
    await operator.follows({
      quotes: ['Give falcon.json on h3 the settings of the others', 'Run: falcon restart /srv/db --node h3'],
      act: onNamed(/^Give falcon.json on (\S+) .*timing.leaseMs/, {
        [backup.node]: () => cluster.configure(() => ({ timing })),
      }),
    });
  },

  "clients' frames do not reach a host": withClient(
    async ({ clusterId, backups: [{ node }], operator, statusHas }) => {
      const repair = cutOneWay({ clusterId, node, network: 'lan0' }, 'in');
      await statusHas("LAN_SILENT: h2's tap receives no frames for the VM");
      await operator.follows({
        quotes: ["h2's tap receives no frames for the VM"],
        act: onNamed(/^Check the bridge, .* LAN on (.*)/, { [node]: repair }),
      });
      return /receives no frames|faulty/;
    },
  ),

  async 'a path is down'({ clusterId, operator }) {
    await operator.follows({
      act: { asked: /^Check the cable, NICs and switch/, does: failSwitch(clusterId) },
      quotes: ['the path from h2 (10.0.0.2) to h1 (10.0.0.1) is down'],
    });
    return /is down/;
  },

  async 'elections are frequent'({ cluster, operator }, t) {
    let stalled = '';
    for (let left = 3; left > 0; left--) {
      const { node, pid, view } = await withProtection(cluster);
      const repair = hang(pid);
      stalled = node;
      await cluster.primary(view, fillMs).finally(repair);
    }
    const { view } = await withProtection(cluster);
    await operator.follows({
      quotes: ['4 unplanned elections in 15 minutes', 'Run: falcon events /srv/db'],
      shows: new RegExp(`the heartbeats of ${stalled} stopped`),
      // Their stalls have ended. The warning stays for its 15 minutes.
      act: { asked: /^Relieve or repair the hosts whose heartbeats stop/, does: () => undefined },
    });
    t.equal((await cluster.primary()).view, view, 'there is no further election');
  },

  'the VM is slow': withClient(async ({ clusterId, fsync, backups: [{ node }], operator }) => {
    const repair = fsync.delay(`falcon-${clusterId}-${node}`, 100);
    await operator.follows({
      quotes: ['slow storage on h2 (an fsync takes 100 ms)', 'Relieve or replace the storage of h2'],
      act: onNamed(/^Relieve or replace the storage of (.*)/, { [node]: repair }),
    });
    return /slow storage/;
  }),

  async 'the VM is stopped'({ cluster, operator }) {
    // The service is the guest's only job, so the guest powers off without it.
    await redisCli(cluster, 'SHUTDOWN', 'NOSAVE');
    await operator.follows({ quotes: ['STOPPED: the VM powered itself off', 'Run: falcon up /srv/db'] });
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
      const scene = await sceneOf(t, cluster, fsync);
      await scene.operator.isHelped((await symptom(scene, t)) ?? undefined);
      await t.resolves(withProtection(cluster), 'the VM is protected again');
    });
  }
});
