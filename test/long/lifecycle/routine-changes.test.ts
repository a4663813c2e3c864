/**
 * Routine changes need no reboot: one installed Debian under PostgreSQL, on two servers and a witness, goes through all
 * of them. Its primary's host dies after each. The guest boots once, and one connection commits rows throughout.
 */
import { execFileSync } from 'node:child_process';
import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import t, { type Test } from 'tap';

import { type Argv, execute, outputOf, Session } from '../../chaos/programs.js';
import { idsIn, postgres, ssh } from '../../chaos/workloads.js';
import { clientNamespace, nodePaths } from '../../../src/api/directory/cluster.js';
import { repositoryRoot } from '../../../src/lib/root.js';
import { sleep, waitUntil } from '../../../src/lib/time.js';
import { temporaryDirectory } from '../../support/directory.js';
import { writeIso } from '../../support/iso-images.js';
import { falcon, LiveCluster } from '../../support/live-cluster.js';
import { whyNoNamespaces } from '../../support/network.js';
import { withProtection } from '../../support/steps/bed.js';

const timeout = 2_400_000;
const waitMs = 300_000;
const thinkMs = 100;
const [address, secondAddress, secondMac] = ['10.77.1.10', '10.77.2.10', '52:54:00:77:02:10'];
t.setTimeout(timeout);

const scratch = temporaryDirectory(t);
const until = (holds: () => Promise<boolean> | boolean): Promise<boolean> =>
  waitUntil(holds, { timeoutMs: waitMs, everyMs: 500 });

/** The VM, as its operator and its clients reach it. No client ever reconnects. */
class Shop {
  readonly cluster: LiveCluster;
  readonly rows: string[] = [];
  private readonly database: Session;
  private readonly shell: Session;
  private writing: Promise<void> = Promise.resolve();
  private failure: unknown = null;
  private isWriting = false;

  private constructor(cluster: LiveCluster) {
    this.cluster = cluster;
    this.database = new Session(asClient(cluster, postgres.client(address)));
    this.shell = new Session(asClient(cluster, ssh(address, 'exec sh')));
  }

  static async connect(t: Test, cluster: LiveCluster): Promise<Shop> {
    for (const probe of [postgres.prepare(address), ssh(address, 'true')])
      t.ok(
        await until(async () => (await execute(asClient(cluster, probe))).status === 0),
        `${probe[0]} connects`,
      );
    const shop = new Shop(cluster);
    t.teardown(() => Promise.all([shop.database.close(), shop.shell.close()]));
    return shop;
  }

  /** A command that must succeed. Returns its output. */
  async falcon(verb: string, ...args: string[]): Promise<string> {
    const { status, out, err } = await falcon(...verb.split(' '), this.cluster.directory, ...args);
    if (status !== 0) throw new Error(`falcon ${verb} exited with ${status}: ${err}`);
    return `${err}${out}`;
  }

  /** Runs a command in the guest, and returns its output as one line. */
  inGuest(command: string): Promise<string> {
    return this.shell.request(`echo "$({ ${command}; } 2>&1 </dev/null | tr '\\n' ' ' | sed 's/ $//')"`);
  }

  startWriting(): void {
    this.isWriting = true;
    this.writing = this.write().catch((error: unknown) => void (this.failure = error));
  }

  async stopWriting(): Promise<void> {
    this.isWriting = false;
    await this.writing;
  }

  async expectCommits(t: Test): Promise<void> {
    const before = this.rows.length;
    await until(() => this.rows.length > before + 3 || this.failure !== null);
    t.equal(this.failure, null, 'the connection holds');
    t.ok(this.rows.length > before + 3, `${this.rows.length} rows are committed`);
  }

  async lostRows(rows: readonly string[]): Promise<string[]> {
    const stored = idsIn(await outputOf(asClient(this.cluster, postgres.list(address))), 'row');
    return rows.filter((id) => !stored.has(id));
  }

  private async write(): Promise<void> {
    for (; this.isWriting; await sleep(thinkMs)) this.rows.push(await this.database.request(postgres.write));
  }
}

function asClient({ place }: LiveCluster, command: Argv): Argv {
  return ['ip', 'netns', 'exec', clientNamespace(place.config.cluster), ...command];
}

/** Makes a change, and returns what must hold before and after a failover. */
type Change = (t: Test, shop: Shop) => Promise<() => Promise<void>>;

const uncached = 'sync; echo 3 >/proc/sys/vm/drop_caches';
const readMedium = `${uncached}; mount -r /dev/sr0 /media && cat /media/note && umount /media`;
const diskNamed = (name: string): string => `/dev/disk/by-id/virtio-${name}`;
const pciAddressOf = (path: string): string => `readlink -f ${path} | grep -o '0000:[0-9a-f:.]*' | tail -n 1`;
const addressOfDisk = (name: string): string =>
  pciAddressOf(`/sys/block/$(basename $(readlink -f ${diskNamed(name)}))`);
const secondNic = `$(dirname $(grep -l ${secondMac} /sys/class/net/*/address))`;
/** As first seen, by the command that prints each. */
const pciAddresses = new Map<string, string>();

async function expectSameAddress(t: Test, shop: Shop, command: string): Promise<void> {
  const found = await shop.inGuest(command);
  if (!pciAddresses.has(command)) pciAddresses.set(command, found);
  t.match(found, /^0000:[\da-f:.]+$/);
  t.equal(found, pciAddresses.get(command), `it keeps the PCI address ${found}`);
}

const insert: Change = async (t, shop) => {
  const [folder, iso] = [join(scratch, 'files'), join(scratch, 'tools.iso')];
  mkdirSync(folder);
  writeFileSync(join(folder, 'note'), 'from the image');
  execFileSync('genisoimage', ['-quiet', '-r', '-o', iso, folder]);
  await shop.falcon('cdrom insert', '--iso', iso);
  rmSync(iso);
  return async () =>
    void t.ok(await until(async () => (await shop.inGuest(readMedium)) === 'from the image'));
};

const eject: Change = async (t, shop) => {
  await shop.falcon('cdrom eject');
  return async () => void t.match(await shop.inGuest(readMedium), /no medium/i);
};

function addDisk(name: string): Change {
  return async (t, shop) => {
    t.match(await shop.falcon('disk add', '--now', '--name', name, '--size', '32M'), /protect/);
    t.ok(
      await until(async () => (await shop.inGuest(`test -b ${diskNamed(name)} && echo there`)) === 'there'),
    );
    await shop.inGuest(`printf 'on ${name}' | dd of=${diskNamed(name)} conv=fsync`);
    return async () => {
      t.equal(await shop.inGuest(`${uncached}; head -c ${name.length + 3} ${diskNamed(name)}`), `on ${name}`);
      await expectSameAddress(t, shop, addressOfDisk(name));
    };
  };
}

const addNic: Change = async (t, shop) => {
  await shop.falcon('nic add', '--now', '--mac', secondMac, '--address', `${secondAddress}/24`);
  const network = `[Match]\\nMACAddress=${secondMac}\\n[Network]\\nAddress=${secondAddress}/24\\n`;
  await shop.inGuest(`printf '${network}' >/etc/systemd/network/20-second.network; networkctl reload`);
  const probe = asClient(shop.cluster, postgres.prepare(secondAddress));
  t.ok(await until(async () => (await execute(probe)).status === 0), 'the database answers on the new NIC');
  const session = new Session(asClient(shop.cluster, postgres.client(secondAddress)));
  t.teardown(() => session.close());
  return async () => {
    t.equal(await session.request('SELECT inet_server_addr();'), secondAddress);
    await expectSameAddress(t, shop, pciAddressOf(secondNic));
  };
};

const grow: Change = async (t, shop) => {
  await shop.falcon('disk resize', '--disk', 'data', '--size', '48M');
  const size = `blockdev --getsize64 ${diskNamed('data')}`;
  return async () => void t.ok(await until(async () => Number(await shop.inGuest(size)) === 48 << 20));
};

const ssd = join(scratch, 'ssd');

const move: Change = async (t, shop) => {
  mkdirSync(ssd, { mode: 0o700 });
  const former = [
    ...(await shop.falcon('disk move', '--storage', ssd)).matchAll(/until you delete them: (.*)/g),
  ];
  t.equal(former.length, 2);
  for (const path of former.flatMap(([, paths]) => paths!.split(', '))) rmSync(path);
  return async () =>
    void t.equal(await shop.inGuest(`${uncached}; head -c 7 ${diskNamed('data')}`), 'on data');
};

const remove: Change = async (t, shop) => {
  await shop.falcon('disk remove', '--disk', 'old');
  return async () => {
    t.match(await shop.falcon('status'), /pending until the next boot: remove disk old/);
    t.equal(await shop.inGuest(`head -c 6 ${diskNamed('old')}`), 'on old');
  };
};

const observe: Change = (t, shop) =>
  Promise.resolve(async () => {
    const agent = (): ReturnType<typeof falcon> =>
      falcon('agent', shop.cluster.directory, 'guest-get-host-name');
    t.ok(await until(async () => (await agent()).out.includes('falcon-vm')), 'the agent answers');
    const isReported = async (): Promise<boolean> =>
      (await shop.cluster.primary()).usage?.addresses?.some((one) => one.address === secondAddress) === true;
    t.ok(await until(isReported), 'status has the new address');
    const { usage } = await shop.cluster.primary();
    t.match(usage, { disks: { length: 3 }, nics: { length: 2 } });
    t.ok(usage!.disks[0]!.writtenBytes > 0 && usage!.nics[0]!.receivedBytes > 0 && usage!.cpuMs > 0);
  });

async function killPrimary(t: Test, shop: Shop, holds: () => Promise<void>): Promise<void> {
  const { cluster } = shop;
  const old = await withProtection(cluster);
  t.match(cluster.net('partition', old.node), { status: 0 });
  cluster.signalHost(old, 'SIGKILL');
  await cluster.primary(old.view, waitMs);
  await shop.expectCommits(t);
  await holds();
  t.match(cluster.net('heal', old.node), { status: 0 });
  await shop.falcon('up', '--node', old.node);
  await withProtection(cluster);
}

/** Prints `rescued` on the serial port, and halts. */
const rescueCode = Buffer.from([
  ...[0xba, 0xf8, 0x03], // mov dx, 0x3f8
  ...[...Buffer.from('rescued\n')].flatMap((byte) => [0xb0, byte, 0xee]), // mov al, byte; out dx, al
  ...[0xf4, 0xeb, 0xfd], // halt
]);

async function bootRescue(t: Test, shop: Shop): Promise<void> {
  const { cluster } = shop;
  await shop.falcon('rescue', '--iso', writeIso(scratch, 'rescue.iso', rescueCode).path);
  const old = await withProtection(cluster);
  const log = join(nodePaths(cluster.directory, old.node).directory, 'console.log');
  t.ok(await until(() => readFileSync(log, 'latin1').includes('rescued')), 'its code has run');
  cluster.signalHost(old, 'SIGKILL');
  await cluster.primary(old.view, waitMs);
  await shop.falcon('up', '--node', old.node);
  await withProtection(cluster);
  t.match(await shop.falcon('status'), 'this boot is from the rescue image rescue.iso');
  await shop.falcon('reset');
  const rebooted = await Shop.connect(t, cluster);
  t.same(await rebooted.lostRows(shop.rows), [], "the next boot is Debian's, with every row");
}

async function startDebian(t: Test): Promise<LiveCluster> {
  execFileSync(join(repositoryRoot, 'cluster/setup'), [join(repositoryRoot, 'test/chaos/client-packages')]);
  const builder = join(repositoryRoot, 'cluster/image/build');
  const image = execFileSync(builder, ['--kernel', 'generic'], { encoding: 'utf8' }).trim();
  const cluster = await LiveCluster.initBy(
    (_init, ...args) => falcon('import', ...args),
    t,
    ...[image, '--machine', 'q35', '--memory', '512M', '--ready', 'agent'],
    ...['--fabric', 'tcp', '--lan', 'learn', '--backups', 'passive'],
  );
  cluster.configure(({ nodes, vm }) => ({
    nodes: nodes.map((node) => ({ ...node, vm: node.name !== 'h3' })),
    vm: { ...vm, hardware: { ...(vm.kind === 'qemu' && vm.hardware), cdroms: [{ name: 'cdrom0' }] } },
  }));
  t.match(await cluster.up(), { status: 0 });
  return cluster;
}

const changes: Readonly<Record<string, Change>> = {
  'an image is inserted': insert,
  'it is ejected': eject,
  'a disk is added': addDisk('old'),
  'a NIC is added': addNic,
  'another disk is added': addDisk('data'),
  'it grows': grow,
  'the disks move': move,
  'a removal waits for the next boot': remove,
  'the owner sees and reaches the guest': observe,
};

void t.test('routine changes', { skip: whyNoNamespaces() ?? false, timeout }, async (t) => {
  const cluster = await startDebian(t);
  const shop = await Shop.connect(t, cluster);
  const bootId = 'cat /proc/sys/kernel/random/boot_id';
  const boot = await shop.inGuest(bootId);
  shop.startWriting();
  for (const [name, change] of Object.entries(changes)) {
    await t.test(name, { timeout }, async (t) => {
      await withProtection(cluster);
      const holds = await change(t, shop);
      await holds();
      await shop.expectCommits(t);
      await killPrimary(t, shop, holds);
    });
    if (!t.passing()) return;
  }
  await shop.stopWriting();
  t.equal(await shop.inGuest(bootId), boot, 'all of it took one boot');
  t.same(await shop.lostRows(shop.rows), [], `none of ${shop.rows.length} rows is lost`);
  await shop.falcon('verify', '--disks');

  await t.test(
    'the next boot lacks the removed disk, and no other device has moved',
    { timeout },
    async (t) => {
      await shop.falcon('reboot');
      const rebooted = await Shop.connect(t, cluster);
      t.not(await rebooted.inGuest(bootId), boot);
      t.equal(await rebooted.inGuest('ls /dev/disk/by-id | grep -e old -e data'), 'virtio-data');
      for (const command of [addressOfDisk('data'), pciAddressOf(secondNic)])
        await expectSameAddress(t, rebooted, command);
      t.same(await rebooted.lostRows(shop.rows), []);
      for (const node of ['h1', 'h2']) {
        const image = join(ssd, `${cluster.place.config.cluster}-${node}`, 'old.raw');
        t.equal(readFileSync(image).toString('latin1', 0, 6), 'on old', `${node} keeps its data`);
      }
    },
  );
  await t.test('a rescue image boots once', { timeout }, (t) => bootRescue(t, shop));
});
