/** The virtual hardware of a VM beyond its vCPUs and memory, and the PCI slot of each device. */
import { bounds } from './bounds.js';
import type { DiskPlace } from './disks.js';

export const chipsets = ['i440fx', 'q35'] as const;
export const displays = ['none', 'vga'] as const;
export const rtcBases = ['utc', 'localtime'] as const;
export const nicModels = ['virtio-net', 'e1000e'] as const;
export const cdromBuses = ['sata', 'virtio-scsi'] as const;

export type Chipset = (typeof chipsets)[number];
export type NicModel = (typeof nicModels)[number];

export interface Cdrom {
  readonly name: string;
  readonly bus: (typeof cdromBuses)[number];
  /** SHA-256 of the image, which is also its file name in the cluster's `media` directory; null: an empty drive. */
  readonly image: string | null;
}

export interface Hardware {
  readonly machine: Chipset;
  readonly display: (typeof displays)[number];
  /** Whether the guest has a virtio-rng device. */
  readonly rng: boolean;
  /** The SMBIOS system UUID; null: none. */
  readonly uuid: string | null;
  /** `localtime`: the RTC starts at the local time of the host that boots the VM. */
  readonly rtc: (typeof rtcBases)[number];
  /** Names of disks and CD-ROM drives. Empty: the disks in their order, then the CD-ROM drives. */
  readonly bootOrder: readonly string[];
  readonly cdroms: readonly Cdrom[];
  /** By NIC. A NIC beyond the end of the list is virtio-net. */
  readonly nicModels: readonly NicModel[];
  /** SHA-256 of the file in `media` that UEFI variables start from; null: the firmware's template. */
  readonly uefiVariables: string | null;
  /** SHA-256 of the firmware in `media`. Absent: each host's own OVMF. */
  readonly uefiCode?: string | undefined;
  /** Only the firmware's SMM code can write the UEFI variables. */
  readonly secureBoot?: boolean | undefined;
  /** Devices that are not in their default slot, by the names in `slotNames`. */
  readonly slots: Readonly<Record<string, number>>;
}

const numbered = (prefix: string, count: number): string[] =>
  Array.from({ length: count }, (_, index) => `${prefix}${index}`);

const nicNames = numbered('nic', bounds.guestCardsMax);

/** Every PCI device that a VM can have. The order gives the default slots, so names may only be appended. */
export const slotNames: readonly string[] = [
  'display',
  ...nicNames,
  ...numbered('disk', bounds.guestDisksMax),
  ...['serial', 'rng', 'panic', 'watchdog', 'sata0', 'sata1', 'cdroms'],
];

/** On q35 these slots hold the PCIe root ports, one function for each. The second is used from port 9 on. */
export const rootPortSlots = [2, 30] as const;
export const portsPerSlot = 8;
const portsMax = rootPortSlots.length * portsPerSlot;

/** On q35 the "slot" 100 + N is root port N, with hot-plug enabled. That port exists even while its device does not. */
const hotPlugBase = 100;

/** Each port adds to the device state of every checkpoint, so a new VM gets only a few. */
const spareDevices = { nic: 2, disk: 2 } as const;

const range = (first: number, last: number): number[] =>
  Array.from({ length: last - first + 1 }, (_, index) => first + index);

/** On q35 a NIC sits behind a root port, and its "slot" is the number of that port and of its bus. */
function isBehindRootPort(machine: Chipset, device: string): boolean {
  return machine === 'q35' && nicNames.includes(device);
}

/** The number of the root port that `slot` stands for; null: the device is on the root bus. */
export function rootPortOf(machine: Chipset, device: string, slot: number): number | null {
  if (slot > hotPlugBase) return slot - hotPlugBase;
  return isBehindRootPort(machine, device) ? slot : null;
}

/** Equal for two devices that would collide. */
export function pciPlaceOf(machine: Chipset, device: string, slot: number): string {
  const port = rootPortOf(machine, device, slot);
  return port === null ? `slot ${slot}` : `port ${port}`;
}

/** The slots that the chipset leaves for `device`, and that every release accepts. */
export function usableSlots(machine: Chipset, device: string): readonly number[] {
  if (isBehindRootPort(machine, device)) return range(1, bounds.guestCardsMax);
  return machine === 'q35' ? range(1, 30).filter((slot) => slot !== rootPortSlots[0]) : range(2, 31);
}

/** `usableSlots`, and the root ports that come with hot-plug. */
export function allowedSlots(machine: Chipset, device: string): readonly number[] {
  if (machine !== 'q35' || !/^(nic|disk)\d/.test(device)) return usableSlots(machine, device);
  const fixed = isBehindRootPort(machine, device) ? range(1, portsMax) : usableSlots(machine, device);
  return [...fixed, ...range(hotPlugBase + 1, hotPlugBase + portsMax)];
}

/** Whether `device`, one of `slotNames`, can be added to a running guest. */
export function isHotPluggable(hardware: Pick<Hardware, 'machine' | 'slots'>, device: string): boolean {
  return hardware.machine !== 'q35' || slotsOf(hardware).get(device)! > hotPlugBase;
}

/** The root ports that have hot-plug enabled. */
export function hotPlugPorts({ slots }: Pick<Hardware, 'slots'>): number[] {
  return Object.values(slots).flatMap((slot) => (slot > hotPlugBase ? [slot - hotPlugBase] : []));
}

/** For a new VM with so many NICs and disks: gives the next few of each a root port with hot-plug, behind its NICs' ports. */
export function withSparePorts(
  hardware: Hardware,
  counts: Readonly<Record<'nic' | 'disk', number>>,
): Hardware {
  if (hardware.machine !== 'q35') return hardware;
  const present = slotsOf(hardware);
  const last = Math.max(
    ...nicNames.slice(0, counts.nic).map((nic) => rootPortOf('q35', nic, present.get(nic)!)!),
  );
  const spare = (['nic', 'disk'] as const)
    .flatMap((kind) => numbered(kind, counts[kind] + spareDevices[kind]).slice(counts[kind]))
    .filter((device) => slotNames.includes(device) && !(device in hardware.slots));
  const slots = Object.fromEntries(spare.map((device, at) => [device, hotPlugBase + last + 1 + at]));
  return { ...hardware, slots: { ...hardware.slots, ...slots } };
}

/**
 * The slot of every device in `slotNames`. Absent devices keep theirs free, so adding a disk or a NIC moves nothing.
 * The first NIC is where libvirt puts it: Linux names it ens3 on i440fx and enp1s0 on q35.
 */
export function slotsOf({
  machine,
  slots,
}: Pick<Hardware, 'machine' | 'slots'>): ReadonlyMap<string, number> {
  const placed = new Map(Object.entries(slots));
  const taken = new Set(placed.entries().map(([device, slot]) => pciPlaceOf(machine, device, slot)));
  for (const device of slotNames.filter((name) => !placed.has(name))) {
    const slot = allowedSlots(machine, device).find((one) => !taken.has(pciPlaceOf(machine, device, one)))!;
    placed.set(device, slot);
    taken.add(pciPlaceOf(machine, device, slot));
  }
  return placed;
}

/** The SHA-256 of each file in `media` that the VM needs. */
export function mediaOf({
  hardware,
  domain,
}: {
  readonly kind: string;
  readonly hardware?: Hardware | undefined;
  readonly domain?: { readonly definition?: string | undefined } | undefined;
}): string[] {
  if (hardware === undefined) return [];
  const digests = [
    ...hardware.cdroms.map(({ image }) => image),
    hardware.uefiVariables,
    hardware.uefiCode ?? null,
    domain?.definition ?? null,
  ];
  return [...new Set(digests.filter((digest) => digest !== null))];
}

/** What a change of the VM's shape adds on one host. */
export interface NewDevices {
  readonly disks: readonly DiskPlace[];
  readonly bridges: readonly string[];
  readonly taps: readonly string[];
}
