/** The devices for a new disk or NIC of a VM with a domain's machine. They go behind the others, so the guest renames nothing. */
import type { DiskConfig } from '../../api/config/vm-config.js';
import type { DomainMachine, Settings } from '../../lib/domain.js';
import { FalconError } from '../../lib/errors.js';

const ahciPorts = 6;

/** The chipsets have the others. */
const slots = Array.from({ length: 28 }, (_, index) => index + 3);

/** Errors: CHANGE_REFUSED. */
export function newDiskDevices(domain: DomainMachine, { name, bus }: DiskConfig): Settings[] {
  const drive = { drive: name, serial: name };
  if (bus === 'virtio-blk') return onPci(domain, { driver: 'virtio-blk-pci', ...drive });
  const place = bus === 'sata' ? freeAtaPort(domain) : freeLun(domain);
  if (place === undefined)
    throw new FalconError(
      'CHANGE_REFUSED',
      `the VM has no ${bus} controller with a free port; pass --bus virtio-blk`,
    );
  return [{ ...place, ...drive }];
}

/** A NIC of the domain that was removed returns to its place. Errors: CHANGE_REFUSED. */
export function newNicDevices(domain: DomainMachine, mac: string, model: string): Settings[] {
  const driver = model === 'virtio-net' ? 'virtio-net-pci' : model;
  const former = domain.devices.find((device) => device['mac'] === mac)?.['driver'];
  if (former === driver) return [];
  if (former !== undefined)
    throw new FalconError('CHANGE_REFUSED', `${mac} belongs to the domain's ${former}; pass another --mac`);
  // vhost-net cannot reset a queue, so libvirt could not continue a guest that relies on it.
  const queues = model === 'virtio-net' && { queue_reset: false };
  // A running QEMU may not be able to read a boot ROM, and Falcon has no network boot.
  return onPci(domain, { driver, mac, romfile: '', ...queues });
}

function allOf({ devices, added = [] }: DomainMachine): Settings[] {
  return [...devices, ...added];
}

function idsOf(domain: DomainMachine, driver: string): string[] {
  return allOf(domain).flatMap((device) => (device['driver'] === driver ? [String(device['id'])] : []));
}

function onBus(domain: DomainMachine, bus: string): Settings[] {
  return allOf(domain).filter((device) => device['bus'] === bus);
}

/** The first behind all that are taken, else the last one that is free. */
function nextFree<T>(places: readonly T[], isTaken: (place: T) => boolean): T | undefined {
  return places[places.findLastIndex(isTaken) + 1] ?? places.findLast((place) => !isTaken(place));
}

function freeAtaPort(domain: DomainMachine): Settings | undefined {
  const portsOf = (id: string): { bus: string; unit?: number }[] =>
    Array.from({ length: ahciPorts }, (_, port) => ({ bus: `${id}.${port}` }));
  const builtIn = domain.machineType.includes('q35')
    ? portsOf('ide')
    : ['ide.0', 'ide.1'].flatMap((bus) => [0, 1].map((unit) => ({ bus, unit })));
  const port = nextFree([...builtIn, ...idsOf(domain, 'ahci').flatMap(portsOf)], ({ bus, unit = 0 }) =>
    onBus(domain, bus).some((device) => (device['unit'] ?? 0) === unit),
  );
  return port && { driver: 'ide-hd', ...port };
}

function freeLun(domain: DomainMachine): Settings | undefined {
  const controller = idsOf(domain, 'virtio-scsi-pci').at(-1);
  if (controller === undefined) return undefined;
  const bus = `${controller}.0`;
  const lun = Math.max(-1, ...onBus(domain, bus).map((device) => Number(device['lun'] ?? 0))) + 1;
  return { driver: 'scsi-hd', bus, channel: 0, 'scsi-id': 0, lun };
}

function onPci(domain: DomainMachine, device: Settings): Settings[] {
  const isQ35 = domain.machineType.includes('q35');
  const isUsed = (bus: string): boolean => onBus(domain, bus).length > 0;
  const bridges = idsOf(domain, 'pci-bridge');
  // A new root port before such a bridge would renumber its bus.
  if (!isQ35 || bridges.length > 0) {
    const bus = bridges.findLast(isUsed) ?? (isQ35 ? bridges[0]! : 'pci.0');
    return [{ ...device, bus, addr: freeSlot(domain, bus) }];
  }
  const ports = idsOf(domain, 'pcie-root-port');
  const free = ports[ports.findLastIndex(isUsed) + 1];
  if (free !== undefined) return [{ ...device, bus: free, addr: '0x0' }];
  const index = allOf(domain).filter(({ driver }) => /-(bridge|root-port)$/.test(String(driver))).length + 1;
  const [id, addr] = [`pci.${index}`, freeSlot(domain, 'pcie.0')];
  return [
    { driver: 'pcie-root-port', id, port: Number(addr) * 8, chassis: index, bus: 'pcie.0', addr },
    { ...device, bus: id, addr: '0x0' },
  ];
}

/** Errors: CHANGE_REFUSED. */
function freeSlot(domain: DomainMachine, bus: string): string {
  const slotOf = ({ addr }: Settings): number => parseInt(String(addr), 16);
  const devices = onBus(domain, bus);
  const ordered = devices.filter(({ driver }) => !/^(ich9-|pci-bridge)/.test(String(driver)));
  const free = slots.filter((slot) => !devices.map(slotOf).includes(slot));
  const slot = free.find((one) => one > Math.max(...ordered.map(slotOf))) ?? free.at(-1);
  if (slot === undefined) throw new FalconError('CHANGE_REFUSED', `the VM has no free PCI slot on ${bus}`);
  return `0x${slot.toString(16)}`;
}
