/** The PCI slot of a disk or NIC that a VM with Falcon's own hardware gains. No device that the VM has moves. */
import type { DiskConfig } from '../../api/config/vm-config.js';
import {
  allowedSlots,
  type Hardware,
  hotPlugPorts,
  pciPlaceOf,
  rootPortOf,
  rootPortSlots,
  slotsOf,
} from '../../lib/hardware.js';
import { comparePositions, isBehindAll, type Position, slotPosition } from './guest-order.js';

/** How many of each the VM has. The slots that are kept for further ones may be given away. */
type Counts = Readonly<Record<'nic' | 'disk', number>>;

/** For the NIC that follows those of `counts`. */
export function withNicSlot(hardware: Hardware, counts: Counts): Hardware {
  const peers = Array.from({ length: counts.nic }, (_, index) => `nic${index}`);
  return placedBehind(hardware, `nic${counts.nic}`, [peers], counts);
}

/** For the last of `disks`: behind all other disks, or else behind those with its bus. */
export function withDiskSlot(hardware: Hardware, disks: readonly DiskConfig[], nics: number): Hardware {
  const [others, { bus }] = [disks.slice(0, -1), disks.at(-1)!];
  if (!bus.startsWith('virtio')) return hardware;
  const peers = ['virtio', bus].map((kind) =>
    others.flatMap((disk, index) => (disk.bus.startsWith(kind) ? [`disk${index}`] : [])),
  );
  return placedBehind(hardware, `disk${others.length}`, peers, { nic: nics, disk: others.length });
}

/** For a VM that gets `disks` back, which had the slots of `saved`. If one of those is taken now, they keep their order. */
export function withDiskSlotsOf(
  hardware: Hardware,
  saved: Hardware,
  disks: readonly DiskConfig[],
  nics: number,
): Hardware {
  const wanted = disks.map((_, index) => [`disk${index}`, slotsOf(saved).get(`disk${index}`)!] as const);
  const counts = { nic: nics, disk: 0 };
  if (wanted.every(([device, slot]) => freeSlots(hardware, device, counts).includes(slot)))
    return wanted.reduce((before, [device, slot]) => moved(before, device, slot), hardware);
  return disks.reduce((before, _, index) => withDiskSlot(before, disks.slice(0, index + 1), nics), hardware);
}

/** Behind the first of `groups` that has a free slot behind it. Without one, `device` keeps the slot that was kept for it. */
function placedBehind(
  hardware: Hardware,
  device: string,
  groups: readonly (readonly string[])[],
  counts: Counts,
): Hardware {
  const slots = slotsOf(hardware);
  const positionOf = (name: string, slot = slots.get(name)!): Position =>
    slotPosition(hardware.machine, name, slot);
  // A port with hot-plug keeps it. For any other port, a NIC's number without hot-plug comes first.
  const ports = hotPlugPorts(hardware);
  const free = freeSlots(hardware, device, counts)
    .filter((slot) => !(rootPortOf(hardware.machine, device, slot) === slot && ports.includes(slot)))
    .toSorted((one, other) => comparePositions(positionOf(device, one), positionOf(device, other)));
  for (const peers of groups) {
    const positions = peers.map((name) => positionOf(name));
    const slot = [slots.get(device)!, ...free].find((one) => isBehindAll(positionOf(device, one), positions));
    if (slot !== undefined) return moved(hardware, device, slot);
  }
  return hardware;
}

function freeSlots(hardware: Hardware, device: string, counts: Counts): number[] {
  const { machine } = hardware;
  const isAbsent = (name: string): boolean => {
    const [, kind, index] = /^(nic|disk)(\d+)$/.exec(name) ?? [];
    return kind !== undefined && Number(index) >= counts[kind as keyof Counts];
  };
  const taken = [...slotsOf(hardware)]
    .filter(([name]) => !isAbsent(name))
    .map(([name, slot]) => pciPlaceOf(machine, name, slot));
  if (machine === 'q35') taken.push(`slot ${rootPortSlots[1]}`);
  return allowedSlots(machine, device).filter((slot) => !taken.includes(pciPlaceOf(machine, device, slot)));
}

/** The device that had `slot` gets that of `device` if it can use it. All slots are named, since the defaults would shift. */
function moved(hardware: Hardware, device: string, slot: number): Hardware {
  const { machine } = hardware;
  const slots = new Map(slotsOf(hardware));
  const former = slots.get(device)!;
  if (former === slot) return hardware;
  const [holder] =
    [...slots].find(([name, one]) => pciPlaceOf(machine, name, one) === pciPlaceOf(machine, device, slot)) ??
    [];
  if (holder !== undefined && pciPlaceOf(machine, holder, former) === pciPlaceOf(machine, device, former))
    slots.set(holder, former);
  else if (holder !== undefined) slots.delete(holder);
  return { ...hardware, slots: Object.fromEntries(slots.set(device, slot)) };
}
