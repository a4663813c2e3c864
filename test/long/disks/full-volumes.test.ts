/** The volumes of logs, of images and of shared memory fill up, each on all hosts at once. */
import { dirname, join } from 'node:path';

import t, { type Test } from 'tap';

import { fillVolume, mountVolume, whyNoVolumes } from '../../faults/volumes.js';
import { shmDirectory } from '../../../src/api/directory/cluster.js';
import { mebibyte } from '../../../src/lib/disks.js';
import { fillUp, ownMemoryFileSystem } from '../../support/memory-file-system.js';
import { whyNoNamespaces } from '../../support/network.js';
import { redisCli, withPassive } from '../../support/passive.js';
import { Bed, type Step } from '../../support/steps/bed.js';
import { reboot } from '../../support/steps/disks.js';
import { falcon } from '../../support/live-cluster.js';

const nodes = ['h1', 'h2', 'h3'];
const segmentBytes = 4 * mebibyte;
const memoryBytes = 32 * mebibyte;
const word = 'x'.repeat(100_000);
const timeout = 900_000;
t.setTimeout(2 * timeout);

/** Returns the repair. */
function fill({ cluster }: Bed, hosts: readonly string[], folder: string): () => void {
  const repairs = hosts.map((node) => fillVolume(join(cluster.directory, node, folder)));
  return () => repairs.forEach((repair) => repair());
}

async function guests({ cluster }: Bed): Promise<unknown[]> {
  return (await cluster.replicas()).map(({ guest, disks }) => [guest.pid, disks?.content]);
}

/** Returns the host that died. */
async function failOver(t: Test, bed: Bed): Promise<string> {
  const old = await bed.cluster.primary();
  bed.cluster.signalHost(old, 'SIGKILL');
  await bed.cluster.primary(old.view);
  await bed.expectServed(t);
  return old.node;
}

const logsFill: Step = async (t, bed) => {
  const { cluster } = bed;
  await withPassive(cluster, 2);
  const before = await guests(bed);
  const repair = fill(bed, nodes, '.');
  await bed.expectHealth(t, /LOG_VOLUME_FULL/);
  await redisCli(cluster, '-r', String(Math.ceil((5 * segmentBytes) / word.length)), 'EXISTS', word);
  await bed.expectServed(t);
  t.same(await guests(bed), before);
  const dead = await failOver(t, bed);
  repair();
  t.match(await cluster.up('--node', dead), { status: 0 });
};

const imagesFill: Step = async (t, bed) => {
  const { cluster } = bed;
  const primary = await withPassive(cluster, 2);
  const before = await guests(bed);
  const repairBackups = fill(
    bed,
    nodes.filter((node) => node !== primary.node),
    'disks',
  );
  await redisCli(cluster, '-r', '20', 'SET', 'large', word);
  t.ok(
    await cluster.becomes(primary.node, ({ release }) => release.inSync?.length === 1),
    'the primary serves alone',
  );
  const repairPrimary = fill(bed, [primary.node], 'disks');
  const written = redisCli(cluster, '-r', '20', 'SET', 'large', word);
  await bed.expectHealth(t, /hangs.*IMAGE_VOLUME_FULL/);
  repairPrimary();
  repairBackups();
  t.equal(await written, 'OK\n'.repeat(20));
  await withPassive(cluster, 2);
  t.same(await guests(bed), before);
};

const stalledBackupStops: Step = async (t, bed) => {
  const { cluster } = bed;
  const primary = await withPassive(cluster, 2);
  const { node } = (await bed.backupsOf(primary))[0]!;
  const repair = fill(bed, [node], 'disks');
  await redisCli(cluster, '-r', '20', 'SET', 'large', word);
  // The input that it cannot execute would fill its log.
  await redisCli(cluster, '-r', String(Math.ceil(memoryBytes / 3 / word.length)), 'EXISTS', word);
  t.ok(
    await cluster.becomes(node, ({ guest, disks }) => guest.state !== 'ready' && disks?.content === 'whole'),
  );
  t.match(await falcon('down', cluster.directory, '--node', node), { status: 0, err: /^$/ });
  repair();
  t.match(await cluster.up('--node', node), { status: 0 });
  await withPassive(cluster, 2);
  t.match(await falcon('verify', cluster.directory, '--disks'), { status: 0, out: /are as h.'s\n.* are as/ });
};

const sharedMemoryFills: Step = async (t, bed) => {
  const { cluster } = bed;
  await withPassive(cluster, 2);
  // Whatever a replica frees is gone too.
  const shared = shmDirectory(cluster.place.config.cluster);
  const filler = setInterval(() => fillUp(join(shared, 'filler')), 20);
  t.teardown(() => clearInterval(filler));
  fillUp(join(shared, 'filler'));
  const dead = await failOver(t, bed);
  t.match(await cluster.up('--node', dead), { status: 0 });
  await withPassive(cluster, 2);
  t.match(await falcon('sync', cluster.directory, '--node', dead), { status: 0 });
  await reboot(t, bed);
  await bed.protected();
  await bed.disconnect(t);
};

function start(t: Test, backups: string): Promise<Bed> {
  return Bed.start(t, ['--fabric', 'tcp', '--lan', 'learn', '--disk', '256M', '--backups', backups], {
    volumes: true,
    prepare: (cluster) => {
      cluster.configure(({ log }) => ({ log: { ...log, segmentBytes, memoryBytes } }));
      for (const node of nodes)
        mountVolume(join(cluster.directory, node, 'disks'), dirname(cluster.directory));
      ownMemoryFileSystem(t, shmDirectory(cluster.place.config.cluster), '1g');
    },
  });
}

const options = { skip: whyNoNamespaces() ?? whyNoVolumes() ?? false, timeout };

void t.test('full volumes', options, async (t) => {
  const bed = await start(t, 'auto');
  await bed.run(t, {
    'full log volumes stop neither input nor a failover': logsFill,
    'full image volumes pause the VM, and cost no guest and no disk': imagesFill,
    'a backup that cannot write its checkpoint stops, and recovers its disk': stalledBackupStops,
    'a full /dev/shm stops no failover, resync or reboot': sharedMemoryFills,
  });
});

// Here input bypasses the log, so it fills neither the log's volume nor its memory.
void t.test('full volumes with `vm.backups: passive`', options, async (t) => {
  const bed = await start(t, 'passive');
  await bed.run(t, {
    'full image volumes pause the VM, and cost no guest and no disk': imagesFill,
    'a full /dev/shm stops no failover, resync or reboot': sharedMemoryFills,
  });
});
