/** Linux gives its disks and NICs the same names after the VM has gained others, and has rebooted. */
import { join } from 'node:path';

import t, { type Test } from 'tap';

import { newHardware } from '../../../src/api/config/hardware-config.js';
import type { Settings } from '../../../src/lib/domain.js';
import { type Chipset, withSparePorts } from '../../../src/lib/hardware.js';
import { repositoryRoot } from '../../../src/lib/root.js';
import { shell } from '../../support/hardware-shell.js';
import { falcon, LiveCluster, runLong } from '../../support/live-cluster.js';
import { whyNoNamespaces } from '../../support/network.js';

const options = { skip: whyNoNamespaces() ?? false, timeout: 600_000 };
t.setTimeout(5 * options.timeout);

const macOf = (number: number): string => `52:54:00:00:00:0${number}`;

interface Rig {
  /** Must succeed. */
  falcon(verb: string, ...args: string[]): Promise<void>;
  addNic(number: number, ...more: string[]): Promise<void>;
  addDisk(name: string, ...more: string[]): Promise<void>;
  /** Like `eth0 0 vda disk0`: each NIC with the last digit of its MAC address, and each disk with its serial. */
  names(): Promise<string>;
  readonly directory: string;
}

async function rigWith(t: Test, machine: object): Promise<Rig> {
  const built = await runLong(join(repositoryRoot, 'test/hardware/build'), []);
  if (built.status !== 0) throw new Error(built.err);
  const cluster = await LiveCluster.init(
    t,
    ...['--kernel', join(built.out.trim(), 'vmlinuz'), '--initrd', join(built.out.trim(), 'initrd')],
    ...['--nodes', '1', '--accelerator', 'tcg', '--memory', '256M', '--disk', '16M'],
  );
  cluster.configure(({ vm }) => ({
    vm: { ...vm, port: 23, mac: macOf(0), moreAddresses: null, ...machine },
  }));
  const { directory } = cluster;
  const run: Rig['falcon'] = async (verb, ...args) => {
    const { status, err } = await falcon(...verb.split(' '), directory, ...args);
    if (status !== 0) throw new Error(`falcon ${verb}: ${err}`);
  };
  const names = `echo $(cd /sys/class/net; for n in eth*; do echo $n $(cut -c 17 $n/address); done
    cd /sys/block; for d in vd*; do echo $d $(cat $d/serial); done)`;
  return {
    directory,
    falcon: run,
    addNic: (number, ...more) => run('nic add', '--mac', macOf(number), ...more),
    addDisk: (name, ...more) => run('disk add', '--name', name, '--size', '4M', ...more),
    names: () => shell(t, cluster, names),
  };
}

const own = (machine: Chipset, slots: Record<string, number>): object => ({
  hardware: withSparePorts(newHardware('kernel', { machine, slots }), { nic: 1, disk: 1 }),
});

await t.test('i440fx, with the slots of an import', options, async (t) => {
  const rig = await rigWith(t, own('i440fx', { nic0: 10, disk0: 30 }));
  await rig.falcon('up');
  t.equal(await rig.names(), 'eth0 0 vda disk0');
  await rig.addNic(1, '--now');
  await rig.addDisk('b', '--now');
  t.match(await falcon('disk', 'add', rig.directory, '--size', '4M'), {
    status: 2,
    err: /may rename disk disk0 and disk b[^]*--yes is missing/,
  });
  await rig.addNic(2);
  await rig.falcon('reboot');
  t.equal(await rig.names(), 'eth0 0 eth1 1 eth2 2 vda disk0 vdb b');

  await rig.addDisk('c', '--yes');
  await rig.falcon('reboot');
  t.match(await rig.names(), /vda c vdb disk0 vdc b$/, 'the question was right');
});

await t.test('q35, beyond its spare ports and after removals', options, async (t) => {
  const rig = await rigWith(t, own('q35', {}));
  for (const number of [1, 2]) await rig.addNic(number);
  for (const name of ['b', 'c']) await rig.addDisk(name);
  await rig.falcon('nic remove', '--mac', macOf(1));
  await rig.falcon('disk remove', '--disk', 'b');
  await rig.falcon('up');
  t.equal(await rig.names(), 'eth0 0 eth1 2 vda disk0 vdb c');
  await rig.addDisk('d');
  await rig.addNic(3);
  await rig.falcon('reboot');
  t.equal(await rig.names(), 'eth0 0 eth1 2 eth2 3 vda disk0 vdb c vdc d');
  await rig.addNic(4);
  await rig.addDisk('e');
  await rig.falcon('reboot');
  t.equal(await rig.names(), 'eth0 0 eth1 2 eth2 3 eth3 4 vda disk0 vdb c vdc d vdd e');
});

await t.test('q35, with a hot-plug after a removal', options, async (t) => {
  const rig = await rigWith(t, own('q35', {}));
  for (const number of [1, 2]) await rig.addNic(number);
  await rig.falcon('nic remove', '--mac', macOf(1));
  await rig.falcon('up');
  await rig.addNic(3, '--now');
  await rig.addDisk('b', '--now');
  await rig.addDisk('c', '--now');
  await rig.falcon('reboot');
  t.equal(await rig.names(), 'eth0 0 eth1 2 eth2 3 vda disk0 vdb b vdc c');
});

await t.test("a domain's machine, whose bridges are not listed by address", options, async (t) => {
  const bridge = (n: number, addr: string): Settings => ({
    driver: 'pci-bridge',
    id: `pci.${n}`,
    chassis_nr: n,
    bus: 'pci.0',
    addr,
  });
  const devices = [
    ...[bridge(1, '0x1e'), bridge(2, '0x5'), { driver: 'isa-serial' }],
    { driver: 'virtio-net-pci', mac: macOf(0), bus: 'pci.1', addr: '0x2' },
    { driver: 'virtio-blk-pci', drive: 'disk0', serial: 'disk0', bus: 'pci.2', addr: '0x1' },
  ];
  const sections = { machine: {}, cpu: {}, topology: {}, rtc: {}, globals: {} };
  const domain = { name: 'shop', machineType: 'pc-i440fx-7.2', ...sections, devices };
  const rig = await rigWith(t, { hardware: {}, domain, ready: 'started' });
  await rig.addNic(1);
  await rig.addDisk('b');
  await rig.falcon('up');
  t.equal(await rig.names(), 'eth0 0 eth1 1 vda disk0 vdb b');
});
