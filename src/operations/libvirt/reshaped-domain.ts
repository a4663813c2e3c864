/** Applies to a domain's XML what `falcon set`, `disk add` and `remove`, `nic add` and `remove` and `vm.hardware.bootOrder` have done to its VM. */
import {
  attributeOf,
  childrenOf,
  type DiskImage,
  type DomainXml,
  type Element,
  remove,
  removeChildren,
  type Tag,
  targetOf,
} from '../../adapters/libvirt/domain-xml.js';
import { cardsOf, type QemuVmConfig } from '../../api/config/vm-config.js';
import type { SourceVm } from '../../import/source-vm.js';
import { isNic, type Settings, topologyOf } from '../../lib/domain.js';

/** `before`: the VM when it was protected. `images`: by the name of the VM's disk. Returns whether anything has changed. */
export function reshapeDomain(
  xml: DomainXml,
  vm: QemuVmConfig,
  before: SourceVm,
  images: ReadonlyMap<string, DiskImage>,
): boolean {
  const text = xml.toString();
  if (vm.memoryMiB !== before.memoryMiB)
    for (const name of ['memory', 'currentMemory'])
      xml.put(xml.root, [name, { unit: 'MiB' }, String(vm.memoryMiB)]);
  if (vm.cpus !== before.cpus) xml.setCpus(vm.cpus, Number(topologyOf(vm.domain!, vm.cpus)['cores']));
  for (const { mac } of before.nics) if (!cardsOf(vm).some((card) => card.mac === mac)) remove(xml.nic(mac));
  const targets = originalTargets(vm, before);
  for (const { name } of before.disks) if (![...targets.values()].includes(name)) remove(xml.drive(name));
  const drives = new Map([
    ...[...targets].map(([name, target]) => [name, xml.drive(target)] as const),
    ...(vm.hardware?.cdroms ?? []).map(
      ({ name }, index) => [name, xml.drive(before.cdroms[index]?.name)] as const,
    ),
  ]);
  for (const device of vm.domain!.added ?? []) {
    const element = xml.addDevice(tagOf(xml, device));
    if ('drive' in device) drives.set(String(device['drive']), element);
    const image = images.get(String(device['drive']));
    if (image !== undefined) xml.setImage(element, image);
    // A device that Falcon has left out may be there. libvirt then finds another place.
    const others = childrenOf(xml.find('devices')).filter((other) => other !== element);
    if (others.map(placeOf).includes(placeOf(element))) remove(childrenOf(element, 'address')[0]);
  }
  setBootOrder(
    xml,
    (vm.hardware?.bootOrder ?? []).flatMap((name) => drives.get(name) ?? []),
  );
  return xml.toString() !== text;
}

/** By the name of each disk that the VM still has of the protected domain: its target there, like `vda`. */
export function originalTargets({ disks, domain }: QemuVmConfig, before: SourceVm): Map<string, string> {
  const targets = before.disks.map(({ name }, index) => [`disk${index}`, name] as const);
  const isAdded = (name: string): boolean => domain!.added?.some(({ drive }) => drive === name) === true;
  return new Map(targets.filter(([name]) => disks.some((disk) => disk.name === name) && !isAdded(name)));
}

/** None: the domain's own order stays. */
function setBootOrder(xml: DomainXml, drives: readonly Element[]): void {
  if (drives.length === 0) return;
  for (const parent of [...childrenOf(xml.root, 'os'), ...childrenOf(xml.find('devices'))])
    removeChildren(parent, 'boot');
  for (const [index, drive] of drives.entries()) xml.append(drive, ['boot', { order: index + 1 }]);
}

function placeOf(device: Element): string {
  const type = attributeOf(device, 'address', 'type');
  const numbers = ['controller', 'bus', 'slot', 'function', 'target', 'unit'].map((name) =>
    Number(attributeOf(device, 'address', name)),
  );
  return [type === 'drive' ? attributeOf(device, 'target', 'bus') : type, ...numbers].join();
}

function tagOf(xml: DomainXml, device: Settings): Tag {
  const number = (name: string): number => Number(device[name] ?? 0);
  // Like pci.3, ide.1, sata1.4 or scsi0.0.
  const [, kind, index, last] = /^([a-z]+)(\d*)\.(\d+)$/.exec(String(device['bus'])) ?? [];
  const [controller, bus] = [Number(index ?? 0), Number(last ?? 0)];
  const pci: Tag = ['address', { type: 'pci', bus, slot: number('addr') }];
  const { driver } = device;
  if (isNic(device)) {
    const type = driver === 'virtio-net-pci' ? 'virtio' : String(driver);
    const rom: Tag[] = device['romfile'] === '' ? [['rom', { enabled: 'no' }]] : [];
    return ['interface', {}, [['mac', { address: String(device['mac']) }], ['model', { type }], ...rom, pci]];
  }
  if (driver === 'pcie-root-port') {
    const target: Tag = ['target', { chassis: number('chassis'), port: number('port') }];
    return ['controller', { type: 'pci', index: number('chassis'), model: driver }, [target, pci]];
  }
  const disk = (prefix: string, on: string, address: Tag): Tag => [
    'disk',
    { device: 'disk' },
    [
      ['target', { dev: freeTarget(xml, prefix), bus: on }],
      ['serial', {}, String(device['serial'])],
      address,
    ],
  ];
  if (driver === 'virtio-blk-pci') return disk('vd', 'virtio', pci);
  if (kind === 'scsi') {
    const target = number('scsi-id') > 0 && { target: number('scsi-id') };
    return disk('sd', 'scsi', ['address', { type: 'drive', controller, ...target, unit: number('lun') }]);
  }
  if ('unit' in device) return disk('hd', 'ide', ['address', { type: 'drive', bus, unit: number('unit') }]);
  return disk('sd', 'sata', ['address', { type: 'drive', controller, unit: bus }]);
}

function freeTarget(xml: DomainXml, prefix: string): string {
  const taken = xml.devices('disk').map(targetOf);
  const names = Array.from({ length: 26 }, (_, index) => `${prefix}${String.fromCharCode(97 + index)}`);
  return (
    names[names.findLastIndex((name) => taken.includes(name)) + 1] ??
    `${prefix}z${names[taken.length % 26]!.at(-1)}`
  );
}
