/** CD-ROM images, disks and NICs change while the guest keeps one connection, and a failover follows each change. */
import { existsSync, readdirSync } from 'node:fs';
import { dirname, join } from 'node:path';

import t, { type Test } from 'tap';

import type { ReplicaStatus } from '../../../src/api/admin/status.js';
import { newHardware } from '../../../src/api/config/hardware-config.js';
import { clientNamespace, mediaDirectory, nodePaths } from '../../../src/api/directory/cluster.js';
import { qemuVmOf } from '../../../src/api/directory/vm-shape.js';
import { repositoryRoot } from '../../../src/lib/root.js';
import { waitUntil } from '../../../src/lib/time.js';
import { bootsOn, cdromBootCounter, writeBootCounter } from '../../support/boot-counter.js';
import { startProgram } from '../../support/consoles.js';
import { temporaryDirectory } from '../../support/directory.js';
import { FakeHosts } from '../../support/fake-hosts.js';
import { HardwareDomain } from '../../support/hardware-domain.js';
import { writeIso } from '../../support/iso-images.js';
import { falcon, LiveCluster, runLong } from '../../support/live-cluster.js';
import { whyNoNamespaces } from '../../support/network.js';
import { withProtection } from '../../support/steps/bed.js';

const timeout = 1_200_000;
const skip = whyNoNamespaces() ?? false;
t.setTimeout(3 * timeout);

/** What these tests need of a VM, whatever machine it has. */
interface Rig {
  readonly directory: string;
  /** Runs a line in the guest, always over the same connection. */
  shell(line: string): Promise<string>;
  /** Returns what it has printed. Throws unless it succeeds. */
  falcon(...args: string[]): Promise<string>;
  /** Waits for protection, kills the primary's host, and brings it back. */
  failOver(): Promise<void>;
}

async function run(...args: string[]): Promise<string> {
  const { status, out, err } = await falcon(...args);
  if (status !== 0) throw new Error(`falcon ${args.join(' ')}: ${out}${err}`);
  return out;
}

const emptyDrive = { name: 'cdrom0', bus: 'sata', image: null } as const;

/** The first read reports the change. */
const readDisc = `for try in 1 2 3; do dd if=/dev/sr0 of=/tmp/disc bs=64k count=16 iflag=direct 2>/tmp/why && break; sleep 1; done;
  grep -o 'No medium' /tmp/why || md5sum </tmp/disc`;

/** Where the guest finds each disk and NIC. */
const devices = `for d in /sys/block/vd* /sys/class/net/eth*; do
  echo $(realpath $d/device | grep -o '0000:..:....') $(cat $d/serial $d/address 2>/dev/null); done | sort`;

async function changeMedia(t: Test, rig: Rig): Promise<void> {
  const { directory } = rig;
  const folder = temporaryDirectory(t);
  const [first, second] = [writeIso(folder, 'first.iso'), writeIso(folder, 'second.iso')];
  await rig.falcon('cdrom', 'insert', directory, '--iso', first.path);
  t.match(await rig.shell(readDisc), first.md5);
  await rig.shell('exec 7</dev/sr0');
  await rig.falcon('cdrom', 'insert', directory, '--iso', second.path);
  await rig.shell('exec 7<&-');
  t.match(await rig.shell(readDisc), second.md5, 'a disc that is in use is replaced');
  await rig.failOver();
  t.match(await rig.shell(readDisc), second.md5, 'it survives a failover');
  t.match(await rig.falcon('status', directory), 'cdrom0 has second.iso');
  await rig.falcon('cdrom', 'eject', directory);
  await rig.failOver();
  t.equal(await rig.shell(readDisc), 'No medium');
  for (const { sha256 } of [first, second]) t.notOk(existsSync(join(mediaDirectory(directory), sha256)));
}

/** Returns the guest's devices. */
async function addDevices(t: Test, rig: Rig): Promise<string> {
  const { directory } = rig;
  const added = await rig.falcon('disk', 'add', directory, '--size', '8M', '--name', 'data', '--now');
  t.match(added, /protection lapses for about .*\ndone: add disk data \(8 MiB\)\n$/);
  await rig.shell('until [ -b /dev/vdb ]; do usleep 100000; done; head -c 1m /dev/urandom >/tmp/data');
  await rig.shell('dd if=/tmp/data of=/dev/vdb bs=64k oflag=direct conv=fsync');
  await rig.failOver();
  t.match(
    await rig.falcon('nic', 'add', directory, '--address', '10.77.2.10/24', '--now'),
    /done: add NIC \S+\n$/,
  );
  await rig.shell('until ip link set eth1 up; do usleep 100000; done; ip addr add 10.77.2.10/24 dev eth1');
  const before = await rig.shell(devices);
  await rig.failOver();
  t.equal(await rig.shell('dd if=/dev/vdb bs=64k count=16 iflag=direct 2>/dev/null | cmp - /tmp/data'), '');
  t.match(
    await rig.shell('ping -c 1 -w 20 10.77.2.100 || ping -c 1 -w 20 10.77.2.100'),
    '1 packets received',
  );
  t.equal(await rig.shell(devices), before);
  return before;
}

async function startOwnMachine(t: Test): Promise<Rig & { cluster: LiveCluster; connect(): void }> {
  const built = await runLong(join(repositoryRoot, 'test/hardware/build'), []);
  if (built.status !== 0) throw new Error(built.err);
  const guest = built.out.trim();
  const files = ['--kernel', join(guest, 'vmlinuz'), '--initrd', join(guest, 'initrd')];
  const options = [
    '--accelerator',
    'tcg',
    '--memory',
    '256M',
    '--fabric',
    'tcp',
    '--lan',
    'learn',
    '--disk',
    '16M',
  ];
  const cluster = await LiveCluster.init(t, ...files, ...options, '--backups', 'passive');
  const hardware = newHardware('kernel', { cdroms: [emptyDrive] });
  cluster.configure(({ vm, nodes }) => ({
    vm: { ...vm, hardware, port: 23 },
    nodes: nodes.with(2, { ...nodes[2]!, vm: false }),
  }));
  const { directory, place } = cluster;
  const nc = [
    'netns',
    'exec',
    clientNamespace(place.config.cluster),
    'busybox',
    'nc',
    place.config.vm.address,
    '23',
  ];
  let session: ReturnType<typeof startProgram>;
  await run('up', directory);
  return {
    ...{ cluster, directory, falcon: run },
    connect: () => void (session = startProgram(t, 'ip', nc)),
    shell: async (line) => {
      session.input.write(`{ ${line}\n} 2>&1; echo =end=\n`);
      return (await session.out.expect(/^([^]*?)=end=\n/)).trim();
    },
    failOver: async () => {
      const old = await withProtection(cluster);
      cluster.signalHost(old, 'SIGKILL');
      await cluster.primary(old.view);
      await run('up', directory, '--node', old.node);
      await withProtection(cluster);
    },
  };
}

async function bootRescue(t: Test, rig: Rig): Promise<void> {
  const { directory } = rig;
  const iso = writeIso(temporaryDirectory(t), 'rescue.iso', cdromBootCounter());
  const primary = (): Promise<ReplicaStatus> => LiveCluster.at(directory).primary();
  const boots = async (): Promise<number> => {
    const { node } = await primary();
    return bootsOn(join(nodePaths(directory, node).disks, 'disk0.raw'), 1);
  };
  await rig.falcon('rescue', directory, '--iso', iso.path);
  t.equal(await boots(), 1, 'the image has booted, and has written to the disk');
  await rig.failOver();
  t.match(await rig.falcon('status', directory), 'this boot is from the rescue image rescue.iso');
  await rig.falcon('reset', directory);
  const isReady = async (): Promise<boolean> => (await primary()).guest.state === 'ready';
  t.ok(await waitUntil(isReady, { timeoutMs: 120_000, everyMs: 200 }), 'the next boot is the usual one');
  t.equal(await boots(), 1, 'it has booted once');
  t.notOk(existsSync(join(mediaDirectory(directory), iso.sha256)));
}

void t.test("Falcon's own machine, on two hosts and a witness", { skip, timeout }, async (t) => {
  const rig = await startOwnMachine(t);
  const { directory } = rig;
  rig.connect();
  await withProtection(rig.cluster);
  await changeMedia(t, rig);
  await rig.falcon('set', directory, '--memory', '272M');
  const before = await addDevices(t, rig);
  t.match(await rig.falcon('status', directory), /pending until the next boot: memory 256 MiB -> 272 MiB\n/);
  t.notMatch(await rig.falcon('verify', directory, '--disks'), /damaged|repaired/);
  const backup = join(temporaryDirectory(t), 'backup');
  await rig.falcon('backup', directory, '--to', backup, '--format', 'raw');
  t.match(readdirSync(dirname(backup)).join(' '), /^(?!.*cdrom).*backup\.1/, 'it has the disk, and no image');
  await bootRescue(t, rig);
  rig.connect();
  t.equal(await rig.shell(devices), before, 'a boot moves no device');
});

void t.test('a protected domain on q35', { skip, timeout }, async (t) => {
  const domain = await HardwareDomain.prepare(t);
  const ports = Array.from({ length: 6 }, () => "<controller type='pci' model='pcie-root-port'/>").join('');
  await domain.start(`<os><type machine='q35'>hvm</type>${domain.kernel}</os><features><acpi/></features><devices>
    <controller type='pci' model='pcie-root'/>${ports}<controller type='usb' model='none'/><memballoon model='none'/>
    <disk type='file'><source file='${domain.image('root')}'/><target dev='vda' bus='virtio'/></disk>
    <disk type='file' device='cdrom'><source file='${domain.image('medium')}'/><target dev='sda' bus='sata'/></disk>
    <interface type='bridge'><source bridge='br-shop'/><model type='virtio'/></interface></devices>`);
  await domain.protect();
  await domain.awaitProtection();
  const rig = {
    directory: domain.host.cluster,
    shell: domain.shell.bind(domain),
    falcon: domain.falcon.bind(domain),
    failOver: domain.failOver.bind(domain),
  };
  await changeMedia(t, rig);
  const before = await addDevices(t, rig);
  const bridges = ['--bridge', 'br-shop,br-shop'];
  const review = await domain.unprotect(...bridges).catch(String);
  await domain.unprotect(...bridges, .../--accept \w+/.exec(review)![0].split(' '));
  t.equal(await rig.shell(devices), before, 'libvirt continues the guest with its devices');
  t.equal(await rig.shell(readDisc), 'No medium');
});

void t.test('on other hosts, with a guest that ignores new devices', { skip, timeout }, async (t) => {
  const [hosts, place] = [new FakeHosts(t), temporaryDirectory(t)];
  const directory = join(place, 'c');
  const options = ['--accelerator', 'tcg', '--memory', '32M', '--address', '10.78.0.50/24', ...hosts.options];
  await run('import', directory, writeBootCounter(join(place, 'raw')), ...options);
  const cluster = LiveCluster.at(directory);
  const hardware = { ...qemuVmOf(cluster.place.config).hardware, cdroms: [emptyDrive] };
  cluster.configure(({ vm }) => ({ vm: { ...vm, hardware } }));
  await run('reload', directory);
  await run('up', directory);
  await withProtection(cluster);
  const iso = writeIso(place, 'tools.iso', cdromBootCounter());
  const folders = hosts.names.map((node) => join(hosts.clustersOf(node), cluster.place.config.cluster));
  const copies = (): number =>
    [directory, ...folders].filter((folder) => existsSync(join(mediaDirectory(folder), iso.sha256))).length;

  await run('cdrom', 'insert', directory, '--iso', iso.path);
  t.equal(copies(), 4);
  t.match(await run('reload', directory), /all hosts have this configuration/);
  await run('cdrom', 'eject', directory);
  t.ok(await waitUntil(() => copies() === 0, { timeoutMs: 20_000, everyMs: 200 }), 'all copies are deleted');

  t.match(await run('disk', 'add', directory, '--size', '2M', '--now'), 'has not set the device up');
  await withProtection(cluster);
  await run('nic', 'add', directory, '--bridge', 'br1', '--now');
  await withProtection(cluster);
  for (const node of hosts.names) t.equal(hosts.taps(node).length, 2, `${node} has a tap for each NIC`);
  t.match(await run('reload', directory), /all hosts have this configuration/);

  await run('rescue', directory, '--iso', iso.path, '--force');
  await withProtection(cluster);
  t.match(await run('status', directory), 'this boot is from the rescue image tools.iso');
  await run('down', directory, '--force');
});
