/** The `vm.hardware` section: its checks, the PCI slots and QEMU arguments that follow from it, and its media. */
import { chmodSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

import { firstDifference } from '../../src/adapters/control/hello.js';
import { addMedia, MediaCheck } from '../../src/adapters/qemu/media.js';
import { oneEmulated, qemuArguments } from '../../src/adapters/qemu/qemu-arguments.js';
import { type ClusterConfig, parseConfig } from '../../src/api/config/config.js';
import { newHardware, pinnedHardware } from '../../src/api/config/hardware-config.js';
import { cardsOf, type QemuVmConfig } from '../../src/api/config/vm-config.js';
import { termsOf } from '../../src/daemon/setup/terms.js';
import {
  chipsets,
  isHotPluggable,
  pciPlaceOf,
  slotNames,
  slotsOf,
  usableSlots,
  withSparePorts,
} from '../../src/lib/hardware.js';
import { temporaryDirectory } from '../support/directory.js';

const digest = 'a'.repeat(64);
const disk = (name: string, more: object = {}): object => ({ name, sizeMiB: 1, ...more });
const secondNic = { mac: '52:54:00:00:00:02', tap: 'vm1' };

function configWith(vm: object): ClusterConfig {
  const nodes = [{ name: 'h1', address: '127.0.0.1' }];
  return parseConfig({ version: 1, cluster: 'a-0a1b2c3d', nodes, vm: { kind: 'qemu', ...vm } });
}

const vmWith = (vm: object): QemuVmConfig => configWith(vm).vm as QemuVmConfig;

function argumentsOf(vm: QemuVmConfig): string[] {
  return qemuArguments({
    ...{ ...vm, ...oneEmulated, binary: 'qemu', macs: cardsOf(vm).map(({ mac }) => mac) },
    disks: vm.disks.map((one) => ({ ...one, path: '/dev/null', beside: '', bytes: 0 })),
    ...{ netdevs: ['fd=8', 'fd=9'], ramPath: '/a,b/ram', console: 'null', mediaDirectory: '/a,b/media' },
    ...{ qmpSocket: '/a,b/qmp', readySocket: '/a,b/ready', vncSocket: '/a,b/vnc', user: null },
  });
}

const devicesOf = (vm: QemuVmConfig): string[] =>
  argumentsOf(vm).filter((_, index, all) => all[index - 1] === '-device');

const released = {
  disks: [disk('disk0'), disk('disk1', { bus: 'virtio-scsi' })],
  ...{ moreCards: [secondNic], panicDevice: true, watchdog: true },
};

void t.test('a VM without the section keeps its devices, their order, and its terms', (t) => {
  t.same(devicesOf(vmWith(released)), [
    'virtio-blk-pci,drive=disk0,serial=disk0,werror=stop,rerror=stop,write-cache=on,discard=on',
    'virtio-scsi-pci,id=scsi-disk1',
    'scsi-hd,bus=scsi-disk1.0,drive=disk1,serial=disk1,werror=stop,rerror=stop,write-cache=on',
    'virtio-serial-pci',
    'virtserialport,chardev=ready,name=falcon.ready',
    'virtio-net-pci,netdev=net0,mac=52:54:00:fa:1c:01,romfile=,guest_announce=off',
    'virtio-net-pci,netdev=net1,mac=52:54:00:00:00:02,romfile=,guest_announce=off',
    'pvpanic-pci',
    'i6300esb',
  ]);
  t.notMatch(JSON.stringify([vmWith(released), termsOf(configWith(released))]), /hardware|serial/i);
  t.end();
});

void t.test('pinned hardware has the slots that QEMU gave a VM without the section', (t) => {
  const vm = vmWith(released);
  const slots = devicesOf({ ...vm, hardware: pinnedHardware(vm) }).flatMap(
    (device) => /addr=0x(\w+)/.exec(device)?.[1] ?? [],
  );
  t.same(slots, ['2', '3', '4', '5', '6', '7', '8']);
  t.end();
});

void t.test('adding a disk, a NIC or a CD-ROM drive moves no device', (t) => {
  const withoutBootIndex = (vm: object): string[] =>
    devicesOf(vmWith(vm)).map((device) => device.replace(/,bootindex=\d+/, ''));
  const small = { disks: [disk('disk0')], panicDevice: true };
  const all = [...chipsets.map((machine) => newHardware('bios', { machine })), pinnedHardware(vmWith(small))];
  for (const hardware of all) {
    const after = withoutBootIndex({
      ...{ ...small, moreCards: [secondNic] },
      disks: [disk('disk0'), disk('disk1'), disk('disk2', { bus: 'sata' })],
      hardware: { ...hardware, cdroms: [{ name: 'cd', bus: 'virtio-scsi' }] },
    });
    const moved = withoutBootIndex({ ...small, hardware }).filter((device) => !after.includes(device));
    t.same(moved, []);
  }
  t.end();
});

void t.test('every possible device has a slot of its own, whichever slot the first NIC takes', (t) => {
  for (const machine of chipsets) {
    for (const nic0 of usableSlots(machine, 'nic0')) {
      const slots = [...slotsOf({ machine, slots: { nic0 } })];
      const usable = slots.filter(([name, slot]) => usableSlots(machine, name).includes(slot));
      const places = usable.map(([name, slot]) => pciPlaceOf(machine, name, slot));
      t.equal(new Set(places).size, slotNames.length);
    }
  }
  t.equal(slotsOf(newHardware('bios')).get('nic0'), 3);
  t.equal(slotsOf(newHardware('bios', { machine: 'q35' })).get('nic0'), 1);
  t.end();
});

void t.test('a new q35 VM has root ports for hot-plug, which exist before their devices', (t) => {
  const plain = newHardware('bios', { machine: 'q35' });
  const hardware = withSparePorts(plain, { nic: 1, disk: 1 });
  t.same(
    slotNames.filter((device) => isHotPluggable(hardware, device)),
    ['nic1', 'nic2', 'disk1', 'disk2'],
  );
  t.notOk(slotNames.some((device) => isHotPluggable(plain, device)));
  const before = devicesOf(vmWith({ hardware, disks: [disk('disk0')] }));
  const after = devicesOf(
    vmWith({ hardware, disks: [disk('disk0'), disk('disk1')], moreCards: [secondNic] }),
  );
  t.match(
    after.filter((device) => !before.includes(device)),
    { length: 2, 0: /drive=disk1.*bus=port4,/, 1: /netdev=net1.*bus=port2,/ },
    'the devices are all that changes',
  );
  t.same(
    after.slice(0, 5).map((device) => /id=(port\d).*hotplug=(\w+)/.exec(device)?.slice(1).join(' ')),
    ['port1 off', 'port2 on', 'port3 on', 'port4 on', 'port5 on'],
  );
  for (const nic of [1, 4, 8]) {
    const slots = [...slotsOf(withSparePorts(plain, { nic, disk: 7 }))];
    t.equal(new Set(slots.map(([name, slot]) => pciPlaceOf('q35', name, slot))).size, slotNames.length);
  }
  for (const slots of [{ nic0: 2, disk1: 102 }, { rng: 30, disk1: 109 }, { rng: 102 }])
    t.throws(() => vmWith({ hardware: { ...plain, slots } }), { code: 'CONFIG_INVALID' });
  t.same(withSparePorts(newHardware('bios'), { nic: 1, disk: 1 }).slots, {}, 'i440fx needs none');
  t.end();
});

void t.test('a comma in a path or a serial number does not end the option', (t) => {
  const hardware = newHardware('bios', { cdroms: [{ name: 'cd', bus: 'sata', image: digest }] });
  const options = argumentsOf(vmWith({ hardware, disks: [disk('disk0', { serial: 'a,b' })] }));
  const plain = options.filter((word) => !word.startsWith('{')).join(' ');
  t.notMatch(plain, 'a,b');
  t.equal(plain.split('a,,b').length - 1, 5);
  t.end();
});

void t.test('a new VM has a UUID of its own; only an installed system gets a display and an RNG', (t) => {
  t.not(newHardware('bios').uuid, newHardware('bios').uuid);
  t.has(newHardware('uefi'), { display: 'vga', rng: true });
  t.has(newHardware('kernel'), { display: 'none', rng: false });
  t.end();
});

void t.test('hardware that cannot be built is refused with its path', (t) => {
  const disks = [disk('disk0')];
  const cases: readonly (readonly [vm: object, path: string])[] = [
    [{ hardware: { machine: 'isapc' } }, 'vm.hardware.machine'],
    [{ hardware: { sound: true } }, 'vm.hardware'],
    [{ hardware: { uuid: '1,2' } }, 'vm.hardware.uuid'],
    [{ hardware: { cdroms: [{ name: 'cd', image: '../secret' }] } }, 'vm.hardware.cdroms[0].image'],
    [{ disks, hardware: { cdroms: [{ name: 'disk0' }] } }, 'vm.hardware.cdroms[0].name'],
    [{ disks, hardware: { bootOrder: ['cd'] } }, 'vm.hardware.bootOrder[0]'],
    [{ disks, hardware: { bootOrder: ['disk0', 'disk0'] } }, 'vm.hardware.bootOrder[1]'],
    [{ hardware: { uefiVariables: digest } }, 'vm.hardware.uefiVariables'],
    [{ hardware: { nicModels: ['e1000e', 'e1000e'] } }, 'vm.hardware.nicModels'],
    [{ hardware: { slots: { nic0: 1 } } }, 'vm.hardware.slots.nic0'],
    [{ hardware: { slots: { nic0: 4, disk0: 4 } } }, 'vm.hardware.slots.disk0'],
    [{ hardware: { slots: { modem: 4 } } }, 'vm.hardware.slots'],
    [{ disks: [disk('disk0', { bus: 'sata' })] }, 'vm.disks[0].bus'],
    [{ disks: [disk('disk0', { serial: 'x'.repeat(21) })] }, 'vm.disks[0].serial'],
  ];
  for (const [vm, path] of cases)
    t.throws(() => configWith(vm), { code: 'CONFIG_INVALID', message: path }, path);
  t.end();
});

void t.test('members whose hardware differs are told in which field', (t) => {
  const field = (a: object, b: object): string | undefined =>
    firstDifference(termsOf(configWith(a)), termsOf(configWith(b)))?.field;
  const withImage = (image: string): object => ({ hardware: { cdroms: [{ name: 'cd', image }] } });
  t.equal(field({ hardware: {} }, {}), 'vm.hardware.machine');
  t.equal(field({ hardware: {} }, { hardware: { rtc: 'localtime' } }), 'vm.hardware.rtc');
  t.equal(field(withImage(digest), { hardware: { cdroms: [{ name: 'other' }] } }), 'vm.hardware.cdroms');
  t.equal(field(withImage(digest), withImage('b'.repeat(64))), undefined, 'images change while members vote');
  t.equal(field({ disks: [disk('a', { serial: '1' })] }, { disks: [disk('a')] }), 'vm.hardware.diskSerials');
  t.equal(field({ hardware: { slots: { nic0: 3 } } }, { hardware: {} }), undefined);
  t.end();
});

void t.test('a changed or missing image is found, also after it has passed a check', async (t) => {
  const place = temporaryDirectory(t);
  const [media, source] = [join(place, 'media'), join(place, 'a.iso')];
  writeFileSync(source, 'content');
  const name = await addMedia(media, source);
  t.equal(readFileSync(join(media, name), 'utf8'), 'content');
  const check = new MediaCheck(media);
  await check.verify([name]);
  chmodSync(join(media, name), 0o600);
  writeFileSync(join(media, name), 'other content');
  await t.rejects(check.verify([name]), { code: 'MEDIA_INVALID', message: /does not match/ });
  rmSync(join(media, name));
  await t.rejects(check.verify([name]), { code: 'MEDIA_INVALID', message: /ENOENT/ });
  await t.rejects(addMedia(media, place), { code: 'MEDIA_INVALID' });
  t.same(readdirSync(media), []);
});
