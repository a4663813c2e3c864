/** The devices for a new disk or NIC of a VM with a domain's machine. They go behind the others, so the guest renames nothing. */
import type { DiskConfig } from '../../api/config/vm-config.js';
import { devicesOf, type DomainMachine, isNic, type Settings } from '../../lib/domain.js';
import { FalconError } from '../../lib/errors.js';
import { comparePositions, domainPosition, isBehindAll, type Position } from './guest-order.js';

const ahciPorts = 6;

/** The chipsets have those before, and q35 has the last one of its root bus. */
const slots = Array.from({ length: 29 }, (_, index) => index + 3);

/** Errors: CHANGE_REFUSED. */
export function newDiskDevices(domain: DomainMachine, { name, bus }: DiskConfig): Settings[] {
  const drive = { drive: name, serial: name };
  const driver = 'virtio-blk-pci';
  if (bus === 'virtio-blk') return onPci(domain, { driver, ...drive }, withDriver(domain, driver));
  const place = bus === 'sata' ? freeAtaPort(domain) : freeLun(domain);
  if (place === undefined)
    throw new FalconError(
      'CHANGE_REFUSED',
      `the VM has no ${bus} controller with a free port; pass --bus virtio-blk`,
    );
  return [{ ...place, ...drive }];
}

/** `macs`: of the VM's NICs. A NIC of the domain that was removed returns to its place. Errors: CHANGE_REFUSED. */
export function newNicDevices(
  domain: DomainMachine,
  macs: readonly string[],
  mac: string,
  model: string,
): Settings[] {
  const driver = model === 'virtio-net' ? 'virtio-net-pci' : model;
  const former = domain.devices.find((device) => device['mac'] === mac)?.['driver'];
  if (former === driver) return [];
  if (former !== undefined)
    throw new FalconError('CHANGE_REFUSED', `${mac} belongs to the domain's ${former}; pass another --mac`);
  // vhost-net cannot reset a queue, so libvirt could not continue a guest that relies on it.
  const queues = model === 'virtio-net' && { queue_reset: false };
  // A running QEMU may not be able to read a boot ROM, and Falcon has no network boot.
  return onPci(domain, { driver, mac, romfile: '', ...queues }, devicesOf(domain, macs).filter(isNic));
}

function allOf({ devices, added = [] }: DomainMachine): Settings[] {
  return [...devices, ...added];
}

function withDriver(domain: DomainMachine, driver: string): Settings[] {
  return inOrder(
    domain,
    allOf(domain).filter((device) => device['driver'] === driver),
  );
}

function idsOf(domain: DomainMachine, driver: string): string[] {
  return withDriver(domain, driver).map(({ id }) => String(id));
}

function onBus(domain: DomainMachine, bus: string): Settings[] {
  return allOf(domain).filter((device) => device['bus'] === bus);
}

/** As the guest finds them. */
function inOrder(domain: DomainMachine, devices: readonly Settings[]): Settings[] {
  return devices.toSorted((one, other) =>
    comparePositions(domainPosition(domain, one), domainPosition(domain, other)),
  );
}

/** The first of `places` behind the first of `groups` that has one behind it, else the last. A place ends with the device. */
function firstBehind(
  domain: DomainMachine,
  places: readonly Settings[][],
  groups: readonly (readonly Settings[])[],
): Settings[] | undefined {
  const positionOf = (place: readonly Settings[]): Position =>
    domainPosition({ ...domain, added: [...(domain.added ?? []), ...place] }, place.at(-1)!);
  for (const group of groups) {
    const positions = group.map((device) => domainPosition(domain, device));
    const place = places.find((one) => isBehindAll(positionOf(one), positions));
    if (place !== undefined) return place;
  }
  return places.at(-1);
}

function freeAtaPort(domain: DomainMachine): Settings | undefined {
  const portsOf = (id: string): { bus: string; unit?: number }[] =>
    Array.from({ length: ahciPorts }, (_, port) => ({ bus: `${id}.${port}` }));
  const builtIn = domain.machineType.includes('q35')
    ? portsOf('ide')
    : ['ide.0', 'ide.1'].flatMap((bus) => [0, 1].map((unit) => ({ bus, unit })));
  const free = [...builtIn, ...idsOf(domain, 'ahci').flatMap(portsOf)]
    .filter(({ bus, unit = 0 }) => !onBus(domain, bus).some((device) => (device['unit'] ?? 0) === unit))
    .map((port) => ({ driver: 'ide-hd', ...port }));
  const disks = withDriver(domain, 'ide-hd');
  const places = inOrder(domain, free).map((port) => [port]);
  return firstBehind(domain, places, [[...disks, ...withDriver(domain, 'ide-cd')], disks])?.[0];
}

/** On the last target of the last controller. */
function freeLun(domain: DomainMachine): Settings | undefined {
  const controller = idsOf(domain, 'virtio-scsi-pci').at(-1);
  if (controller === undefined) return undefined;
  const bus = `${controller}.0`;
  const last = inOrder(domain, onBus(domain, bus)).at(-1);
  const lun = last === undefined ? 0 : Number(last['lun'] ?? 0) + 1;
  return { driver: 'scsi-hd', bus, channel: 0, 'scsi-id': Number(last?.['scsi-id'] ?? 0), lun };
}

function isBridge({ driver }: Settings): boolean {
  return /-(bridge|root-port)$/.test(String(driver));
}

/** Behind all devices but the chipset's if there is room, else behind `peers`. Errors: CHANGE_REFUSED. */
function onPci(domain: DomainMachine, device: Settings, peers: readonly Settings[]): Settings[] {
  const slotsOn = (bus: string): Settings[][] =>
    freeSlots(domain, bus).map((addr) => [{ ...device, bus, addr }]);
  const bridged = idsOf(domain, 'pci-bridge').flatMap(slotsOn);
  const places = domain.machineType.includes('q35')
    ? [...bridged, ...rootPorts(domain, device), ...idsOf(domain, 'pcie-pci-bridge').flatMap(slotsOn)]
    : [...slotsOn('pci.0'), ...bridged];
  const others = allOf(domain).filter(
    (one) => 'addr' in one && !isBridge(one) && !String(one['driver']).startsWith('ich9-'),
  );
  const place = firstBehind(domain, places, [others, peers]);
  if (place === undefined) throw new FalconError('CHANGE_REFUSED', 'the VM has no free PCI slot');
  return place;
}

/** `device` on each unused root port, and on a new one. That follows all bridges, since it would renumber their buses. */
function rootPorts(domain: DomainMachine, device: Settings): Settings[][] {
  const on = (bus: string): Settings => ({ ...device, bus, addr: '0x0' });
  const unused = idsOf(domain, 'pcie-root-port').filter((id) => onBus(domain, id).length === 0);
  const lastBridge = Math.max(...onBus(domain, 'pcie.0').filter(isBridge).map(slotOf));
  const addr = freeSlots(domain, 'pcie.0').find((one) => Number(one) > lastBridge);
  const index = allOf(domain).filter(isBridge).length + 1;
  const port = { driver: 'pcie-root-port', id: `pci.${index}`, port: Number(addr) * 8, chassis: index };
  return [
    ...unused.map((id) => [on(id)]),
    ...(addr === undefined ? [] : [[{ ...port, bus: 'pcie.0', addr }, on(port.id)]]),
  ];
}

function slotOf({ addr }: Settings): number {
  return parseInt(String(addr), 16);
}

function freeSlots(domain: DomainMachine, bus: string): string[] {
  const taken = onBus(domain, bus).map(slotOf);
  return (bus === 'pcie.0' ? slots.slice(0, -1) : slots)
    .filter((slot) => !taken.includes(slot))
    .map((slot) => `0x${slot.toString(16)}`);
}
