/** The libvirt domain that a VM becomes, on the files of one replica. */
import { existsSync, readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';

import { filterDomain } from '../../adapters/libvirt/domain-filter.js';
import { attributeOf, childrenOf, DomainXml } from '../../adapters/libvirt/domain-xml.js';
import type { DiskImage, Element, Tag } from '../../adapters/libvirt/domain-xml.js';
import { guestFiles, kernelAppend } from '../../adapters/qemu/guest-files.js';
import { machineTypeOf, uefiCodeFor } from '../../adapters/qemu/qemu-arguments.js';
import { diskPlaces, mediaDirectory, nodePaths } from '../../api/cluster.js';
import type { NodeConfig } from '../../api/config.js';
import { pinnedHardware } from '../../api/hardware-config.js';
import type { ClusterPlace } from '../../api/lifecycle.js';
import { cardsOf } from '../../api/vm-config.js';
import type { QemuVmConfig } from '../../api/vm-config.js';
import { qemuVmOf } from '../../api/vm-shape.js';
import { Differences } from '../../import/differences.js';
import { readDomain } from '../../import/libvirt.js';
import { parseXml } from '../../import/xml.js';
import { FalconError } from '../../lib/errors.js';
import { slotsOf } from '../../lib/hardware.js';
import type { Hardware } from '../../lib/hardware.js';
import type { Release } from './handover.js';

export interface Target {
  readonly name: string;
  readonly uuid: string;
  /** One for each NIC; none: those that the domain had. */
  readonly bridges: readonly string[];
  /** Where libvirt's QEMU can reach files. */
  readonly images: string;
  /** The definition that `falcon protect` has left in this host's libvirt; null: it ran on another host. */
  readonly own: DomainXml | null;
}

export interface Definition extends Pick<Release, 'xml' | 'links'> {
  /** What was left out of the stored domain. */
  readonly dropped: readonly string[];
}

/** Gives the files inside the cluster's directory second names. The user's own stay where they are. */
class Files {
  readonly links: Release['links'][number][] = [];
  /** All that the domain may name. */
  readonly paths: string[] = [];
  private readonly place: ClusterPlace;
  private readonly images: string;

  constructor(place: ClusterPlace, images: string) {
    this.place = place;
    this.images = images;
  }

  reach(from: string, name: string): DiskImage {
    const isDevice = statSync(from).isBlockDevice();
    const isInside = from.startsWith(`${this.place.directory}/`);
    const path = isInside ? join(this.images, `${this.place.config.cluster}-${name}`) : from;
    if (isInside) this.links.push({ from, to: path });
    this.paths.push(path);
    return { path, isDevice };
  }
}

/** What `falcon protect` has stored, or another host claims that it has; null: the VM did not come from a running domain. */
export function storedDefinition({ directory, config }: ClusterPlace): string | null {
  const { domain } = qemuVmOf(config);
  return domain === undefined
    ? null
    : readFileSync(join(mediaDirectory(directory), domain.definition), 'utf8');
}

/** `place`: as the node's replica has it. `stored`: from storedDefinition. */
export function definitionOf(
  place: ClusterPlace,
  node: NodeConfig,
  stored: string | null,
  target: Target,
): Definition {
  const files = new Files(place, target.images);
  const disks = diskPlaces(place, node).map(({ path, name }) => files.reach(path, `${name}.raw`));
  const media = (qemuVmOf(place.config).hardware?.cdroms ?? []).map(({ name, image }) =>
    image === null ? null : files.reach(join(mediaDirectory(place.directory), image), `${name}.iso`),
  );
  const xml = new DomainXml(stored ?? undefined);
  if (stored === null) describe(xml, place, node, target, files);
  else setBootFiles(xml, qemuVmOf(place.config), target.own, files);
  for (const [kind, images] of [
    ['disk', disks],
    ['cdrom', media],
  ] as const) {
    const drives =
      stored === null
        ? xml.devices('disk').filter((one) => one.getAttribute('device') === kind)
        : storedDrives(xml, kind);
    for (const [index, image] of images.entries())
      if (image !== null) xml.setImage(nth(drives, index, kind), image);
  }
  for (const [index, bridge] of target.bridges.entries())
    xml.setBridge(nth(xml.devices('interface'), index, 'NIC'), bridge);
  if (stored === null) return { xml: xml.toString(), links: files.links, dropped: [] };
  // Under another identity it would replace one of this host's domains.
  xml.put(xml.root, ['name', {}, target.name]);
  xml.put(xml.root, ['uuid', {}, target.uuid]);
  const filtered = filterDomain(xml, target.own, files.paths);
  return { xml: filtered.xml.toString(), links: files.links, dropped: filtered.dropped };
}

/** Errors: MIGRATION_REFUSED. */
function nth(devices: readonly Element[], index: number, kind: string): Element {
  const device = devices[index];
  if (device === undefined)
    throw new FalconError('MIGRATION_REFUSED', `the stored domain lacks a ${kind} of the VM`);
  return device;
}

/** The domain's own kernel is used only on the host that it came from. */
function setBootFiles(xml: DomainXml, vm: QemuVmConfig, own: DomainXml | null, files: Files): void {
  const osOf = (domain: DomainXml | null): Element | undefined => childrenOf(domain?.root, 'os')[0];
  for (const name of ['kernel', 'initrd'] as const) {
    const [stored, here] = [xml, own].map((domain) => childrenOf(osOf(domain), name)[0]?.textContent);
    const copy = vm[name];
    if (stored != null && copy !== null && !(stored === here && existsSync(stored)))
      xml.put(osOf(xml)!, [name, {}, files.reach(copy, name).path]);
  }
}

/** In the order in which `falcon protect` has numbered them. */
function storedDrives(xml: DomainXml, kind: 'disk' | 'cdrom'): Element[] {
  const { disks, cdroms } = readDomain(
    parseXml(xml.toString(), 'the stored domain'),
    new Map(),
    new Differences(),
  );
  return (kind === 'disk' ? disks : cdroms).map(({ name }) =>
    xml.devices('disk').find((one) => attributeOf(one, 'target', 'dev') === name)!,
  );
}

/** For a VM that has no domain of its own to go back to. Its drives and NICs get their sources afterwards. */
function describe(xml: DomainXml, place: ClusterPlace, node: NodeConfig, target: Target, files: Files): void {
  const vm = qemuVmOf(place.config);
  const hardware = pinnedHardware(vm);
  const isKvm = vm.accelerator === 'kvm';
  xml.root.setAttribute('type', isKvm ? 'kvm' : 'qemu');
  const type: Tag = ['type', { arch: 'x86_64', machine: machineTypeOf(vm.hardware) }, 'hvm'];
  const tags: Tag[] = [
    ['name', {}, target.name],
    ['uuid', {}, target.uuid],
    ['memory', { unit: 'MiB' }, String(vm.memoryMiB)],
    ['vcpu', {}, String(vm.cpus)],
    ['os', {}, [type, ...bootTags(vm, nodePaths(place.directory, node.name).uefi, files)]],
    ['features', {}, [['acpi'], ['apic']]],
    // libvirt does not know QEMU's versioned models.
    ['cpu', { mode: isKvm ? 'host-model' : 'maximum' }],
    ['clock', { offset: hardware.rtc }],
    ['devices', {}, [...driveTags(vm, hardware), ...nicTags(vm, hardware), ...otherTags(vm, hardware)]],
  ];
  for (const tag of tags) xml.append(xml.root, tag);
}

function bootTags(vm: QemuVmConfig, variables: string, files: Files): Tag[] {
  if (vm.firmware === 'uefi')
    return [
      ['loader', { readonly: 'yes', type: 'pflash' }, uefiCodeFor(variables)],
      ['nvram', {}, files.reach(variables, 'uefi-variables.fd').path],
    ];
  const { kernel, initrd } = guestFiles(vm);
  if (kernel === null || initrd === null) return [];
  return [
    ['kernel', {}, files.reach(kernel, 'kernel').path],
    ['initrd', {}, files.reach(initrd, 'initrd').path],
    ['cmdline', {}, `${kernelAppend(kernel, vm.append)} falcon.ip=${vm.address}/${vm.prefix}`],
  ];
}

function driveTags({ disks }: QemuVmConfig, { cdroms, bootOrder }: Hardware): Tag[] {
  const drives = [
    ...disks.map(({ name, bus, serial = name }) => ({ device: 'disk', name, bus, serial })),
    ...cdroms.map(({ name, bus }) => ({ device: 'cdrom', name, bus, serial: null })),
  ];
  const order = bootOrder.length > 0 ? bootOrder : drives.map(({ name }) => name);
  const buses = { 'virtio-blk': 'virtio', 'virtio-scsi': 'scsi', sata: 'sata' };
  const tags = drives.map(({ device, name, bus, serial }, index): Tag => {
    const dev = `${bus === 'virtio-blk' ? 'vd' : 'sd'}${String.fromCharCode(97 + index)}`;
    const content: Tag[] = [
      ['driver', { name: 'qemu', discard: device === 'disk' ? 'unmap' : null }],
      ['target', { dev, bus: buses[bus] }],
    ];
    if (serial !== null) content.push(['serial', {}, serial]);
    if (order.includes(name)) content.push(['boot', { order: order.indexOf(name) + 1 }]);
    return ['disk', { type: 'file', device }, content];
  });
  const hasScsi = drives.some(({ bus }) => bus === 'virtio-scsi');
  return hasScsi ? [...tags, ['controller', { type: 'scsi', model: 'virtio-scsi' }]] : tags;
}

/** Each keeps its PCI address, from which Linux derives its name. */
function nicTags(vm: QemuVmConfig, hardware: Hardware): Tag[] {
  return cardsOf(vm).map(({ mac }, index): Tag => {
    const slot = slotsOf(hardware).get(`nic${index}`)!;
    const content: Tag[] = [
      ['mac', { address: mac }],
      ['model', { type: hardware.nicModels[index] === 'e1000e' ? 'e1000e' : 'virtio' }],
      [
        'address',
        { type: 'pci', ...(hardware.machine === 'q35' ? { bus: slot, slot: 0 } : { bus: 0, slot }) },
      ],
    ];
    return ['interface', {}, vm.mtu === 1500 ? content : [...content, ['mtu', { size: vm.mtu }]]];
  });
}

function otherTags({ ready, watchdog }: QemuVmConfig, { display, rng }: Hardware): Tag[] {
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
  if (watchdog) tags.push(['watchdog', { model: 'i6300esb' }]);
  return tags;
}
