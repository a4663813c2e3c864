/** What `falcon disk remove` makes of a configuration, on Falcon's own machine and on a domain's. */
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

import { portableVm } from '../../src/api/archive/manifest.js';
import { changesOf } from '../../src/api/config/config-changes.js';
import { type ClusterConfig, parseConfig } from '../../src/api/config/config.js';
import { newDevicesOf } from '../../src/api/directory/next-shape.js';
import { describeChanges, qemuVmOf, shapeOf, withShape } from '../../src/api/directory/vm-shape.js';
import { addedPaths } from '../../src/api/host/allowed-paths.js';
import { termsOf } from '../../src/daemon/setup/terms.js';
import { slotsOf } from '../../src/lib/hardware.js';
import { removeDisk } from '../../src/operations/hardware/remove-disk.js';
import { addDisk, type ShapeEdit } from '../../src/operations/hardware/shape-edits.js';
import { definitionOf } from '../../src/operations/libvirt/definition.js';
import { temporaryDirectory } from '../support/directory.js';
import { changed, machinesIn } from '../support/settings.js';

const directory = temporaryDirectory(t);
const machines = machinesIn(directory);
const names = ['disk0', 'disk1', 'disk2'];
const disks = names.map((name) => ({ name, sizeMiB: 1 }));

function withThreeDisks(config: ClusterConfig): ClusterConfig {
  const { domain, ...vm } = qemuVmOf(config);
  const more = [1, 2].map((n) => ({
    driver: 'virtio-blk-pci',
    drive: `disk${n}`,
    bus: 'pci.0',
    addr: `0x${n + 5}`,
  }));
  return parseConfig({
    ...config,
    nodes: config.nodes.map((node, at) =>
      at > 0 ? node : { ...node, disks: names.map((name) => `/srv/${name}`) },
    ),
    vm: { ...vm, disks, domain: domain && { ...domain, devices: [...domain.devices, ...more] } },
  });
}

const [own, domain] = [withThreeDisks(machines.uefi), withThreeDisks(machines.domain)];
const legacy = parseConfig(changed(withThreeDisks(machines.kernel), 'vm.hardware', undefined));
const add = (name: string | null = null): ShapeEdit =>
  addDisk({ sizeMiB: 4, name, bus: null, paths: new Map() });
const after = (config: ClusterConfig, ...edits: ShapeEdit[]): ClusterConfig =>
  edits.reduce((before, edit) => edit({ directory, config: before }), config);

void t.test('a member gets the same configuration from the shape alone', async (t) => {
  const ordered = parseConfig(changed(own, 'vm.hardware.bootOrder', ['disk0', 'disk1', 'cdrom0']));
  for (const config of [own, ordered, legacy, domain]) {
    const place = { directory, config };
    const wanted = after(config, removeDisk('disk1'));
    const shape = shapeOf(wanted);
    t.same(withShape(place, shape), wanted);
    t.same(wanted.nodes[0]!.disks, ['/srv/disk0', '/srv/disk2']);
    t.same(describeChanges(qemuVmOf(config), shape), ['remove disk disk1']);
    t.notSame(termsOf(config), termsOf(wanted), 'members refuse each other until both have it');
    t.same(addedPaths(place, wanted), [], 'a path that changes its index needs no new approval');
    t.notMatch(
      JSON.stringify(changesOf(config, wanted)),
      '"command"',
      'reload completes it on a stopped cluster',
    );
    t.notMatch(
      JSON.stringify(portableVm(qemuVmOf(wanted))),
      'removedDisks',
      'earlier releases read its backups',
    );
  }
});

void t.test('no device moves, and a later disk follows the others', async (t) => {
  const slots = (config: ClusterConfig, ...devices: string[]): unknown[] =>
    devices.map((device) => slotsOf(qemuVmOf(config).hardware!).get(device));
  t.same(slots(after(legacy, removeDisk('disk1')), 'disk0', 'disk1', 'serial', 'nic0'), [2, 4, 5, 6]);
  t.same(
    slots(after(own, removeDisk('disk1'), add()), 'disk1', 'disk2', 'rng'),
    slots(own, 'disk2', 'disk3', 'rng'),
  );
});

void t.test("a new disk never gets a removed one's name, and so its image", async (t) => {
  const replaced = after(own, removeDisk('disk1'), add());
  t.same(describeChanges(qemuVmOf(own), shapeOf(replaced)), ['remove disk disk1', 'add disk disk3 (4 MiB)']);
  t.match(
    newDevicesOf({ directory, config: own }, 'h2', withShape({ directory, config: own }, shapeOf(replaced)))
      .disks,
    {
      length: 1,
      0: { name: 'disk3' },
    },
  );
  t.throws(() => after(replaced, add('disk1')), { code: 'CHANGE_REFUSED' });
  t.throws(() => parseConfig(changed(own, 'vm.removedDisks', ['disk1'])), { code: 'CONFIG_INVALID' });
});

void t.test('disks that the VM needs stay', async (t) => {
  t.throws(() => after(own, removeDisk('cdrom0')), { code: 'USAGE', message: /disk0, disk1, disk2/ });
  t.throws(() => after(own, removeDisk('disk0')), { code: 'CHANGE_REFUSED', message: /first disk/ });
  const reordered = parseConfig(changed(own, 'vm.hardware.bootOrder', ['cdrom0', 'disk2', 'disk0']));
  const devices = qemuVmOf(domain).domain!.devices.map((one) =>
    one['drive'] === 'disk2' ? { ...one, bootindex: 0 } : one,
  );
  for (const config of [reordered, parseConfig(changed(domain, 'vm.domain.devices', devices))])
    t.throws(() => after(config, removeDisk('disk2')), { code: 'CHANGE_REFUSED', message: /boots from/ });
});

void t.test('libvirt gets the remaining disks under their former targets', async (t) => {
  const disk = (target: string): string =>
    `<disk type='file' device='disk'><source file='/old/${target}'/><target dev='${target}' bus='virtio'/></disk>`;
  const nic = (n: number): string =>
    `<interface type='bridge'><mac address='52:54:00:00:00:0${n}'/><source bridge='br0'/><model type='virtio'/></interface>`;
  const stored = `<domain><name>shop</name><memory unit='MiB'>256</memory><vcpu>2</vcpu>
    <os><type machine='pc-q35-7.2'>hvm</type></os><devices>${['vda', 'vdb', 'vdc'].map(disk).join('')}
    <disk type='file' device='cdrom'><target dev='sda' bus='sata'/></disk>${nic(1)}${nic(2)}</devices></domain>`;
  const config = after(domain, removeDisk('disk1'));
  mkdirSync(join(directory, 'h2/disks'), { recursive: true });
  for (const name of names) writeFileSync(join(directory, `h2/disks/${name}.raw`), '');
  const target = {
    name: 'shop',
    uuid: '',
    bridges: [],
    switches: [],
    images: '/images',
    own: null,
    original: null,
  };
  const { xml, reshaped } = definitionOf({ directory, config }, config.nodes[1]!, stored, target);
  const drives = xml.match(/<disk [^>]*device="disk".*?<\/disk>/gs)!;
  t.same(
    drives.map((one) => [/dev="(vd.)"/.exec(one)?.[1], /(disk\d)\.raw/.exec(one)?.[1]]),
    [
      ['vda', 'disk0'],
      ['vdc', 'disk2'],
    ],
  );
  t.ok(reshaped);
});
