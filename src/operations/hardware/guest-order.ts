/**
 * The order in which a guest finds its disks and NICs, and so gives out names like `eth1` and `vdb`. Linux lists all devices
 * of a PCI bus by their addresses, and then those behind each of its bridges. Each driver takes its devices in that order.
 */
import { isBuiltInSata, sataPortOf } from '../../adapters/qemu/qemu-devices.js';
import { pinnedHardware } from '../../api/config/hardware-config.js';
import { cardsOf, type QemuVmConfig } from '../../api/config/vm-config.js';
import { devicesOf, type DomainMachine, isNic, type Settings } from '../../lib/domain.js';
import { type Chipset, rootPortOf, slotsOf } from '../../lib/hardware.js';

/** Compared like words in a dictionary. */
export type Position = readonly number[];

const [onBus, behindBridge] = [0, 1];

/** Of the chipset's own disk controller. */
const builtInAddress = { q35: '0x1f.2', i440fx: '0x1.1' } as const;

export function comparePositions(one: Position, other: Position): number {
  const at = one.findIndex((number, index) => number !== other[index]);
  return at < 0 ? one.length - other.length : one[at]! - (other[at] ?? -1);
}

export function isBehindAll(position: Position, others: readonly Position[]): boolean {
  return others.every((other) => comparePositions(position, other) > 0);
}

/** In Falcon's own hardware. `device`: one of `slotNames`. */
export function slotPosition(machine: Chipset, device: string, slot: number): Position {
  const port = rootPortOf(machine, device, slot);
  return port === null ? [onBus, 8 * slot] : [behindBridge, port];
}

/** In a domain's machine, for a PCI device or a drive. */
export function domainPosition(domain: DomainMachine, device: Settings): Position {
  if (/^(ide|scsi)-/.test(String(device['driver']))) {
    const port = Number(
      String(device['bus'] ?? 0)
        .split('.')
        .at(-1),
    );
    const place = ['channel', 'scsi-id', 'lun', 'unit'].map((name) => Number(device[name] ?? 0));
    return [...domainPosition(domain, controllerOf(domain, device)), port, ...place];
  }
  const all = [...domain.devices, ...(domain.added ?? [])];
  const position = [onBus, functionOf(device)];
  // A bridge precedes what is behind it, so this ends even if a domain names its buses in a circle.
  let { bus } = device;
  for (const bridge of all.toReversed()) {
    if (bus === undefined || bridge['id'] !== bus) continue;
    position.unshift(behindBridge, functionOf(bridge));
    bus = bridge['bus'];
  }
  return position;
}

/** From an address like `0x3` or `0x1d.7`. */
function functionOf({ addr = '0' }: Settings): number {
  const [slot = 0, index = 0] = String(addr)
    .split('.')
    .map((part) => parseInt(part, 16));
  return 8 * slot + index;
}

function controllerOf({ devices, machineType }: DomainMachine, { bus }: Settings): Settings {
  const own = devices.find(({ id, addr }) => addr !== undefined && String(bus).startsWith(`${id}.`));
  if (own !== undefined) return own;
  return machineType.includes('q35')
    ? { driver: 'ahci', addr: builtInAddress.q35 }
    : { driver: 'ide', addr: builtInAddress.i440fx };
}

interface NamedDevice {
  /** Like `disk data` or `NIC 52:54:00:12:34:56`. */
  readonly label: string;
  /** What its name in Linux starts with. */
  readonly prefix: 'eth' | 'vd' | 'sd';
  readonly driver: string;
  readonly position: Position;
}

function ownDevices(vm: QemuVmConfig): NamedDevice[] {
  const hardware = pinnedHardware(vm);
  const slots = slotsOf(hardware);
  const positionOf = (device: string): Position => slotPosition(hardware.machine, device, slots.get(device)!);
  const sataPosition = (index: number): Position => {
    const { controller, port } = sataPortOf('disks', index);
    return isBuiltInSata({ hardware }, controller)
      ? [onBus, functionOf({ addr: builtInAddress.q35 }), port]
      : [...positionOf(`sata${controller}`), port];
  };
  const nics = cardsOf(vm).map(({ mac }, index): NamedDevice => {
    const driver = hardware.nicModels[index] ?? 'virtio-net';
    return { label: `NIC ${mac}`, prefix: 'eth', driver, position: positionOf(`nic${index}`) };
  });
  const disks = vm.disks.flatMap(({ name, bus }, index): NamedDevice[] => {
    if (bus === 'tpm') return [];
    const position = bus === 'sata' ? sataPosition(index) : positionOf(`disk${index}`);
    return [{ label: `disk ${name}`, prefix: bus === 'virtio-blk' ? 'vd' : 'sd', driver: bus, position }];
  });
  return [...nics, ...disks];
}

function domainDevices(vm: QemuVmConfig, domain: DomainMachine): NamedDevice[] {
  const macs = cardsOf(vm).map(({ mac }) => mac);
  return devicesOf(domain, macs).flatMap((device): NamedDevice[] => {
    const [driver, position] = [String(device['driver']), domainPosition(domain, device)];
    if (isNic(device)) return [{ label: `NIC ${device['mac']}`, prefix: 'eth', driver, position }];
    const label = `disk ${device['drive']}`;
    if (driver === 'virtio-blk-pci') return [{ label, prefix: 'vd', driver, position }];
    if (!driver.endsWith('-hd')) return [];
    return [{ label, prefix: 'sd', driver: String(controllerOf(domain, device)['driver']), position }];
  });
}

/** The devices whose names a new one may take, like `disk data`. */
export interface Renames {
  /** The guest finds them after the new one. */
  readonly overtaken: readonly string[];
  /** They have another driver, so their names depend on which driver the guest loads first. */
  readonly raced: readonly string[];
}

/** `after` has one disk or NIC more than `before`. */
export function renamesOf(before: QemuVmConfig, after: QemuVmConfig): Renames {
  const [old, all] = [before, after].map((vm) =>
    vm.domain === undefined ? ownDevices(vm) : domainDevices(vm, vm.domain),
  ) as [NamedDevice[], NamedDevice[]];
  const added = all.find(({ label }) => !old.some((one) => one.label === label))!;
  const peers = all.filter((one) => one !== added && one.prefix === added.prefix);
  return {
    overtaken: peers
      .filter(({ driver, position }) => driver === added.driver && !isBehindAll(added.position, [position]))
      .map(({ label }) => label),
    raced: peers.filter(({ driver }) => driver !== added.driver).map(({ label }) => label),
  };
}
