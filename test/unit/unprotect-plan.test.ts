/** What `falcon unprotect` gives the domain beyond the running VM, and what it lists at its end. */
import { mkdirSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';

import t from 'tap';

import { DomainXml } from '../../src/adapters/libvirt/domain-xml.js';
import { originalOf } from '../../src/adapters/libvirt/placeholder-edits.js';
import { placeholderXml } from '../../src/adapters/libvirt/placeholder.js';
import { parseConfig } from '../../src/api/config/config.js';
import { diskPlaces } from '../../src/api/directory/cluster.js';
import { qemuVmOf, shapeOf } from '../../src/api/directory/vm-shape.js';
import { leftoversOf } from '../../src/hosts/leftovers.js';
import { FalconError } from '../../src/lib/errors.js';
import { withSparePorts } from '../../src/lib/hardware.js';
import {
  addDisk,
  addNic,
  removeNic,
  setResources,
  type ShapeEdit,
} from '../../src/operations/hardware/shape-edits.js';
import { definitionOf } from '../../src/operations/libvirt/definition.js';
import { fitMachineType } from '../../src/operations/libvirt/host-machine.js';
import { describeLeftovers } from '../../src/operations/libvirt/leftovers.js';
import { bridgesOf, type PendingBoot, pendingBootOf } from '../../src/operations/libvirt/pending-shape.js';
import { temporaryDirectory } from '../support/directory.js';
import { changed, machinesIn } from '../support/settings.js';

const directory = temporaryDirectory(t);
const config = machinesIn(directory).domain;
const running = { place: { directory, config }, node: config.nodes[0]! };
const nic = (n: number): string =>
  `<interface type='bridge'><mac address='52:54:00:00:00:0${n}'/><source bridge='br0'/><model type='virtio'/></interface>`;
const stored = `<domain><name>shop</name><memory unit='MiB'>256</memory><vcpu>2</vcpu>
  <os><type machine='pc-q35-7.2'>hvm</type><boot dev='hd'/></os>
  <devices><emulator>/usr/bin/kvm</emulator>
    <disk type='volume' device='disk'><driver name='qemu' type='qcow2'/><source pool='p' volume='v'/><target dev='vda' bus='virtio'/></disk>
    <disk type='file' device='cdrom'><target dev='sda' bus='sata'/></disk>${nic(1)}${nic(2)}
  </devices></domain>`;
const target = {
  name: 'shop',
  uuid: '',
  bridges: [],
  switches: [],
  images: '/images',
  own: null,
  original: null,
};
const image = diskPlaces(running.place, running.node)[0]!.path;
mkdirSync(dirname(image), { recursive: true });
writeFileSync(image, '');

function pendingAfter(...edits: ShapeEdit[]): PendingBoot {
  const shape = shapeOf(edits.reduce((before, edit) => edit({ directory, config: before }), config));
  return pendingBootOf(running, { shape: { id: '', earlier: [], pending: { shape, changes: [] } } })!;
}

void t.test('the next boot has the memory, vCPUs, disks and NICs that were ordered', async (t) => {
  const pending = pendingAfter(
    setResources({ memoryMiB: 512, cpus: 4 }),
    addDisk({ sizeMiB: 8, name: null, bus: null, paths: new Map() }),
    removeNic('52:54:00:00:00:02'),
    addNic({ mac: '52:54:00:00:00:03', model: 'virtio-net', bridge: null, tap: null, address: null }),
  );
  t.equal(bridgesOf([running, pending], ['a', 'b']), null, 'each NIC of either boot needs a bridge');
  const [now, bridges = []] = bridgesOf([running, pending], ['a', 'b', 'c'])!;
  t.same(
    [now, bridges],
    [
      ['a', 'b'],
      ['a', 'c'],
    ],
  );
  const { place, node, newDisks } = pending;
  const { xml, blanks, reshaped } = definitionOf(place, node, stored, { ...target, bridges, newDisks });
  const path = '/images/falcon-00000001-disk1.raw';
  t.same([blanks, reshaped, pending.namesPaths], [[{ path, bytes: 8 << 20 }], true, false]);
  for (const part of ['>512</memory>', '>4</vcpu>', path, /00:03".*bridge="c"/]) t.match(xml, part);
  t.notMatch(xml, '00:00:02');
  const own = addDisk({ sizeMiB: 8, name: null, bus: null, paths: new Map([['h1', '/dev/vg/lv']]) });
  t.ok(pendingAfter(own).namesPaths, "a path of the host's needs a review");
});

void t.test('the domain gets the boot order of the configuration', async (t) => {
  const rescue = parseConfig(changed(config, 'vm.hardware.bootOrder', ['cdrom0', 'disk0']));
  const { xml } = definitionOf({ directory, config: rescue }, running.node, stored, target);
  t.same(xml.match(/<boot .*?>/g), ['<boot order="2"/>', '<boot order="1"/>']);
});

void t.test("disks and NICs of Falcon's own machine keep their PCI addresses", async (t) => {
  const { uefi } = machinesIn(directory);
  const vm = qemuVmOf(uefi);
  const hardware = withSparePorts({ ...vm.hardware!, uefiCode: undefined }, { nic: 1, disk: 1 });
  const disks = [...vm.disks, { name: 'data', sizeMiB: 1 }];
  const own = parseConfig({ ...uefi, vm: { ...vm, firmware: 'bios', disks, hardware } });
  const { xml } = definitionOf({ directory, config: own }, own.nodes[0]!, null, {
    ...target,
    newDisks: ['data'],
  });
  t.same(xml.match(/(?<=<address type="pci" ).*?(?=\/>)/g), [
    'bus="0" slot="3"',
    'bus="4" slot="0"',
    'bus="1" slot="0"',
    'bus="2" slot="0"',
  ]);
});

void t.test('edits with virsh outlast the placeholder', async (t) => {
  const noted = { directory, autostart: false, images: '', digest: null, bridges: [], original: null };
  const placeholder = placeholderXml(stored, noted, 'shop-00000001');
  t.same(originalOf(new DomainXml(placeholder), stored), { xml: stored, edits: [] });
  const edited = placeholder.replace('>256<', '>1024<').replace('name="qemu"', 'name="qemu" cache="none"');
  const { xml, edits } = originalOf(new DomainXml(edited), stored);
  t.same(edits, ['<memory>', '<disk>']);
  for (const part of ['>1024<', 'cache="none"', 'type="qcow2"', 'volume="v"']) t.match(xml, part);
  t.notMatch(xml, /falcon/i);
  t.ok(
    new DomainXml(xml).indented().includes('  <devices>'),
    "libvirt's own indentation can be shown for review",
  );
});

void t.test('a domain gets a machine type and an emulator that the host has', async (t) => {
  const fitted = async (types: Readonly<Record<string, string>>): Promise<unknown[]> => {
    const xml = new DomainXml(stored);
    const change = await fitMachineType(
      {
        hostPath: (path) => join(directory, path),
        machineType: (name) =>
          name in types ? Promise.resolve(types[name]!) : Promise.reject(new Error(name)),
      },
      xml,
    );
    return [change?.from, xml.find('os', 'type')?.getAttribute('machine'), xml.devices('emulator').length];
  };
  t.same(await fitted({ q35: 'pc-q35-rhel9.4.0' }), ['pc-q35-7.2', 'pc-q35-rhel9.4.0', 0]);
  t.same(await fitted({ q35: 'pc-q35-10.0', 'pc-q35-7.2': 'pc-q35-7.2' }), [undefined, 'pc-q35-7.2', 0]);
});

void t.test('what is left on each host is listed with the command that removes it', async (t) => {
  const hosted = temporaryDirectory(t);
  const aside = join(hosted, '.falcon-00000001.removed-1');
  for (const folder of [aside, join(hosted, '.falcon-00000002.removed-1')]) mkdirSync(folder);
  writeFileSync(join(aside, 'disk'), Buffer.alloc(5 << 19, 1), { flush: true });
  const node = { ...running.node, ssh: 'root@h1' };
  const former = [2, 3].map((n) => ({ name: `h${n}`, address: `10.0.0.${n}`, ssh: `root@h${n}` }));
  const membership = { recoveries: 0, view: 1, count: 1, retired: 1, ids: { h1: 0 }, learner: null, former };
  const alone = parseConfig({ ...config, nodes: [node], membership });
  const lines = await describeLeftovers({ directory, config: alone }, node, [], (ssh) =>
    ssh === 'root@h2'
      ? Promise.resolve(leftoversOf(config.cluster, hosted))
      : Promise.reject(new FalconError('HOST_UNREACHABLE', ssh)),
  );
  t.same(lines, [
    'left on the hosts:',
    `  root@h2: a former replica, 3 MiB. Remove it: rm -r ${aside}`,
    '  root@h3: unreachable, so it may still have its replica and daemon. Remove them there: falcon destroy /var/lib/falcon/falcon-00000001',
  ]);
});
