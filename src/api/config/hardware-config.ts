/**
 * The `vm.hardware` section of the configuration.
 *
 * A VM without the section has the hardware of earlier releases: i440fx, no display, and PCI slots in the order of its devices.
 */
import { randomUUID } from 'node:crypto';

import * as z from 'zod';

import { bounds } from '../../lib/bounds.js';
import { isTpm } from '../../lib/disks.js';
import {
  allowedSlots,
  cdromBuses,
  chipsets,
  displays,
  type Hardware,
  nicModels,
  pciPlaceOf,
  portsPerSlot,
  rootPortOf,
  rootPortSlots,
  rtcBases,
  slotNames,
  slotsOf,
  usableSlots,
} from '../../lib/hardware.js';
import { lowerCaseName as driveName } from '../fields.js';
import { invalid, parse } from '../schema.js';

const sha256 = z.string().regex(/^[0-9a-f]{64}$/, 'must be a SHA-256 digest in lower-case hex');

const cdromSchema = z.strictObject({
  name: driveName.describe("The drive's name, for `bootOrder`."),
  bus: z.enum(cdromBuses).default('sata').describe('How the drive is attached.'),
  image: sha256
    .nullable()
    .default(null)
    .describe('The SHA-256 digest of its image in `DIR/media`. `null`: the drive is empty.'),
});

/** The defaults describe stored configurations and must never change. `newHardware` has those of new VMs. */
export const hardwareSchema = z.strictObject({
  machine: z.enum(chipsets).default('i440fx').describe('The chipset.'),
  display: z.enum(displays).default('none').describe('The display adapter.'),
  rng: z.boolean().default(false).describe('A virtio-rng device.'),
  uuid: z
    .guid('must be a UUID')
    .toLowerCase()
    .nullable()
    .default(null)
    .describe("The machine's SMBIOS UUID."),
  rtc: z.enum(rtcBases).default('utc').describe('The time base of the real-time clock.'),
  bootOrder: z
    .array(driveName)
    .max(bounds.guestDisksMax + bounds.guestCdromsMax)
    .default([])
    .describe(
      'Names of disks and CD-ROM drives, in the order in which the firmware tries them. Empty: the disks first, or the order of `vm.domain`.',
    ),
  cdroms: z.array(cdromSchema).max(bounds.guestCdromsMax).default([]).describe('CD-ROM drives.'),
  nicModels: z
    .array(z.enum(nicModels))
    .max(bounds.guestCardsMax)
    .default([])
    .describe('The model of each NIC, in their order. NICs without an entry are `virtio-net`.'),
  uefiVariables: sha256
    .nullable()
    .default(null)
    .describe(
      'The SHA-256 digest of a file in `DIR/media` with the initial UEFI variables. Needs `vm.firmware` `uefi`.',
    ),
  uefiCode: sha256
    .optional()
    .describe("The SHA-256 digest of the UEFI firmware in `DIR/media`. Absent: each host's own OVMF."),
  secureBoot: z
    .boolean()
    .optional()
    .describe(
      'Only the firmware can write the UEFI variables, as [Secure Boot](../operating/secure-boot.md) requires. Needs `q35` and `uefiCode`.',
    ),
  slots: z
    .record(z.string(), z.int())
    .default({})
    .describe(
      'PCI slots by device, like `{ "disk0": 4 }`, for devices that must not have their default one. On q35, 100 + N is root port N with [hot-plug](../operating/hardware.md#pci-slots).',
    ),
});

/** Errors: CONFIG_INVALID. */
export function checkHardware(value: unknown, path: string): Hardware {
  return parse(hardwareSchema, value, path);
}

/**
 * The hardware of a new VM, with a new UUID; `wishes` override it. A guest that boots a kernel directly gets
 * neither a display nor virtio-rng, which would only slow its boot. Errors: CONFIG_INVALID.
 */
export function newHardware(firmware: string, wishes: Partial<Hardware> = {}): Hardware {
  const installed = firmware !== 'kernel';
  const defaults = { display: installed ? 'vga' : 'none', rng: installed, uuid: randomUUID() };
  return checkHardware({ ...defaults, ...wishes }, 'vm.hardware');
}

/** The fields of `vm` that its devices follow from. */
export interface VmDevices {
  readonly firmware: string;
  readonly hardware?: Hardware | undefined;
  readonly disks: readonly { readonly name: string; readonly bus: string }[];
  readonly mac: string;
  readonly moreCards: readonly { readonly mac: string }[];
  readonly panicDevice: boolean;
  readonly watchdog: boolean;
}

/**
 * The VM's hardware. For a VM without the section, a section that keeps each device in the slot that it has now:
 * store it before a disk or a NIC is added.
 */
export function pinnedHardware(vm: VmDevices): Hardware {
  if (vm.hardware !== undefined) return vm.hardware;
  const devices = [
    ...vm.disks.map((_, index) => `disk${index}`),
    'serial',
    ...[vm, ...vm.moreCards].map((_, index) => `nic${index}`),
    ...(vm.panicDevice ? ['panic'] : []),
    ...(vm.watchdog ? ['watchdog'] : []),
  ];
  const slots = Object.fromEntries(
    devices.map((device, index) => [device, usableSlots('i440fx', device)[index]]),
  );
  return checkHardware({ slots }, 'vm.hardware');
}

/** What the section and the rest of the VM must agree on. Errors: CONFIG_INVALID. */
export function checkDevices(vm: VmDevices): void {
  const { hardware } = vm;
  if (hardware === undefined) {
    const index = vm.disks.findIndex(({ bus }) => bus === 'sata' || bus === 'tpm');
    if (index >= 0) invalid(`vm.disks[${index}].bus`, 'needs the section vm.hardware', vm.disks[index]!.bus);
    return;
  }
  for (const field of ['uefiVariables', 'uefiCode'] as const)
    if (hardware[field] != null && vm.firmware !== 'uefi')
      invalid(`vm.hardware.${field}`, 'needs vm.firmware "uefi"');
  if (hardware.secureBoot === true && (hardware.machine !== 'q35' || hardware.uefiCode === undefined))
    invalid('vm.hardware.secureBoot', 'needs the machine q35 and uefiCode');
  if (vm.disks.filter(isTpm).length > 1) invalid('vm.disks', 'must not have two with the bus tpm');
  if (hardware.nicModels.length > vm.moreCards.length + 1)
    invalid('vm.hardware.nicModels', 'has more entries than the VM has NICs', hardware.nicModels);
  checkDrives(vm, hardware);
  checkSlots(hardware);
}

function checkDrives({ disks }: VmDevices, { cdroms, bootOrder }: Hardware): void {
  const names = disks.map(({ name }) => name);
  for (const [index, { name }] of cdroms.entries()) {
    if (names.includes(name)) invalid(`vm.hardware.cdroms[${index}].name`, 'is that of another drive', name);
    names.push(name);
  }
  for (const [index, name] of bootOrder.entries()) {
    const path = `vm.hardware.bootOrder[${index}]`;
    if (!names.includes(name)) invalid(path, `must name a disk or CD-ROM drive: ${names.join(', ')}`, name);
    if (bootOrder.indexOf(name) < index) invalid(path, 'is listed twice', name);
  }
}

function checkSlots({ machine, slots }: Hardware): void {
  const owners = new Map<string, string>();
  for (const [device, slot] of Object.entries(slots)) {
    if (!slotNames.includes(device))
      invalid('vm.hardware.slots', `must name devices: ${slotNames.join(', ')}`, device);
    const path = `vm.hardware.slots.${device}`;
    const usable = allowedSlots(machine, device);
    if (!usable.includes(slot)) invalid(path, `must be one of ${usable.join(', ')} on ${machine}`, slot);
    const place = pciPlaceOf(machine, device, slot);
    const owner = owners.get(place);
    if (owner !== undefined) invalid(path, `is the slot of ${owner}`, slot);
    owners.set(place, device);
  }
  const owner = owners.get(`slot ${rootPortSlots[1]}`);
  const ports = [...slotsOf({ machine, slots })].map(
    ([device, slot]) => rootPortOf(machine, device, slot) ?? 0,
  );
  if (owner !== undefined && Math.max(...ports) > portsPerSlot)
    invalid(`vm.hardware.slots.${owner}`, 'is needed for root ports', rootPortSlots[1]);
}
