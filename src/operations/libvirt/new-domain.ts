/** The domain of a VM that has none of its own to go back to. Its name, its bridges and its flash are set afterwards. */

import { type DiskImage, DomainXml, type Tag } from '../../adapters/libvirt/domain-xml.js';
import { guestFiles, kernelAppend } from '../../adapters/qemu/guest-files.js';
import { machineTypeOf } from '../../adapters/qemu/qemu-arguments.js';
import { pinnedHardware } from '../../api/config/hardware-config.js';
import { cardsOf, type QemuVmConfig } from '../../api/config/vm-config.js';
import { type diskBuses, isTpm } from '../../lib/disks.js';
import { type Hardware, rootPortOf, slotsOf } from '../../lib/hardware.js';
import type { DomainFiles } from './domain-files.js';

/** `images`: by the name of the VM's drive. */
export function newDomain(
  vm: QemuVmConfig,
  files: DomainFiles,
  images: ReadonlyMap<string, DiskImage>,
): DomainXml {
  const xml = new DomainXml();
  const hardware = pinnedHardware(vm);
  const isKvm = vm.accelerator === 'kvm';
  xml.root.setAttribute('type', isKvm ? 'kvm' : 'qemu');
  const type: Tag = ['type', { arch: 'x86_64', machine: machineTypeOf(vm.hardware) }, 'hvm'];
  const tags: Tag[] = [
    ['memory', { unit: 'MiB' }, String(vm.memoryMiB)],
    ['vcpu', {}, String(vm.cpus)],
    ['os', {}, [type, ...bootTags(vm, files)]],
    ['features', {}, [['acpi'], ['apic']]],
    // libvirt does not know QEMU's versioned models.
    ['cpu', { mode: isKvm ? 'host-model' : 'maximum' }],
    ['clock', { offset: hardware.rtc }],
    ['devices', {}, [...driveTags(vm, hardware), ...nicTags(vm, hardware), ...otherTags(vm, hardware)]],
  ];
  for (const tag of tags) xml.append(xml.root, tag);
  for (const [index, { name }] of drivesOf(vm, hardware).entries()) {
    const image = images.get(name);
    if (image !== undefined) xml.setImage(xml.devices('disk')[index]!, image);
  }
  return xml;
}

function bootTags(vm: QemuVmConfig, files: DomainFiles): Tag[] {
  const { kernel, initrd } = guestFiles(vm);
  if (kernel === null || initrd === null) return [];
  return [
    ['kernel', {}, files.reach(kernel, 'kernel').path],
    ['initrd', {}, files.reach(initrd, 'initrd').path],
    ['cmdline', {}, `${kernelAppend(kernel, vm.append)} falcon.ip=${vm.address}/${vm.prefix}`],
  ];
}

interface Drive {
  readonly device: string;
  readonly name: string;
  readonly bus: (typeof diskBuses)[number];
  readonly serial: string | null;
}

function drivesOf({ disks }: QemuVmConfig, { cdroms }: Hardware): Drive[] {
  return [
    ...disks.flatMap(({ name, bus, serial = name }) =>
      bus === 'tpm' ? [] : [{ device: 'disk', name, bus, serial }],
    ),
    ...cdroms.map(({ name, bus }) => ({ device: 'cdrom', name, bus, serial: null })),
  ];
}

function driveTags(vm: QemuVmConfig, hardware: Hardware): Tag[] {
  const { bootOrder } = hardware;
  const drives = drivesOf(vm, hardware);
  const order = bootOrder.length > 0 ? bootOrder : drives.map(({ name }) => name);
  const buses = { 'virtio-blk': 'virtio', 'virtio-scsi': 'scsi', sata: 'sata' };
  const tags = drives.map(({ device, name, bus, serial }, index): Tag => {
    const dev = `${bus === 'virtio-blk' ? 'vd' : 'sd'}${String.fromCharCode(97 + index)}`;
    const content: Tag[] = [
      ['driver', { name: 'qemu', discard: device === 'disk' ? 'unmap' : null }],
      ['target', { dev, bus: buses[bus] }],
    ];
    const slotName = `disk${vm.disks.findIndex((disk) => disk.name === name)}`;
    // libvirt keeps the first slots for the chipset and the display.
    if (bus === 'virtio-blk' && slotsOf(hardware).get(slotName)! > 2)
      content.push(addressTag(hardware, slotName));
    if (serial !== null) content.push(['serial', {}, serial]);
    if (order.includes(name)) content.push(['boot', { order: order.indexOf(name) + 1 }]);
    return ['disk', { type: 'file', device }, content];
  });
  const hasScsi = drives.some(({ bus }) => bus === 'virtio-scsi');
  return hasScsi ? [...tags, ['controller', { type: 'scsi', model: 'virtio-scsi' }]] : tags;
}

function addressTag(hardware: Hardware, device: string): Tag {
  const slot = slotsOf(hardware).get(device)!;
  const port = rootPortOf(hardware.machine, device, slot);
  return ['address', { type: 'pci', ...(port === null ? { bus: 0, slot } : { bus: port, slot: 0 }) }];
}

/** Each keeps its PCI address, from which Linux derives its name. */
function nicTags(vm: QemuVmConfig, hardware: Hardware): Tag[] {
  return cardsOf(vm).map(({ mac }, index): Tag => {
    const content: Tag[] = [
      ['mac', { address: mac }],
      ['model', { type: hardware.nicModels[index] === 'e1000e' ? 'e1000e' : 'virtio' }],
      addressTag(hardware, `nic${index}`),
    ];
    return ['interface', {}, vm.mtu === 1500 ? content : [...content, ['mtu', { size: vm.mtu }]]];
  });
}

function otherTags({ ready, watchdog, disks }: QemuVmConfig, { display, rng }: Hardware): Tag[] {
  const channel = (type: string, name: string): Tag => [
    'channel',
    { type },
    [['target', { type: 'virtio', name }]],
  ];
  const tags: Tag[] = [
    ['serial', { type: 'pty' }],
    ['controller', { type: 'usb', model: 'none' }],
    ['memballoon', { model: 'none' }],
    ready === 'agent' ? channel('unix', 'org.qemu.guest_agent.0') : channel('null', 'falcon.ready'),
  ];
  if (display === 'vga')
    tags.push(['graphics', { type: 'vnc' }], ['video', {}, [['model', { type: 'vga' }]]]);
  if (rng) tags.push(['rng', { model: 'virtio' }, [['backend', { model: 'builtin' }]]]);
  if (disks.some(isTpm))
    tags.push(['tpm', { model: 'tpm-crb' }, [['backend', { type: 'emulator', version: '2.0' }]]]);
  if (watchdog) tags.push(['watchdog', { model: 'i6300esb' }]);
  return tags;
}
