/** The `vm.domain` section of the configuration (src/lib/domain.ts). */
import * as z from 'zod';

import {
  deviceObjections,
  devicesOf,
  type DomainMachine,
  isNic,
  sectionNames,
  sectionObjections,
  smbiosObjections,
} from '../../lib/domain.js';
import { machineTypePattern } from '../../lib/machine-types.js';
import { lowerCaseName, text } from '../fields.js';
import type { VmDevices } from './hardware-config.js';
import { invalid } from '../schema.js';

const devicesMax = 256;

const settings = z.record(z.string(), z.union([z.string(), z.number(), z.boolean()]));

export const domainSchema = z.strictObject({
  name: text(/^[^\n/]+$/, 'the name of a domain', 255).describe("The domain's name in libvirt."),
  origin: lowerCaseName.optional().describe('The node that takes the guest over from libvirt.'),
  definition: z.hash('sha256').optional().describe("The SHA-256 digest of the domain's XML in `DIR/media`."),
  machineType: text(machineTypePattern, 'like pc-q35-7.2', 32).describe("QEMU's machine type."),
  machine: settings.describe("Options of QEMU's `-machine`."),
  cpu: settings.describe('Features and properties of the vCPUs, beside `vm.cpuModel`.'),
  topology: settings.describe('Sockets, cores and threads.'),
  rtc: settings.describe("Options of QEMU's `-rtc`."),
  globals: settings.describe('Properties of the chipset.'),
  devices: z.array(settings).max(devicesMax).describe("QEMU's devices, without their back ends."),
  smbios: z.array(settings).max(devicesMax).optional().describe('SMBIOS strings, by table.'),
  added: z
    .array(settings)
    .max(devicesMax)
    .optional()
    .describe('The devices of `falcon disk add` and `nic add`.'),
});

export const domainCpuSchema = z.strictObject({
  cpu: settings.refine((cpu) => sectionObjections('cpu', cpu).length === 0, 'supported features'),
});

/** Errors: CONFIG_INVALID. */
export function checkDomain(vm: VmDevices & { readonly domain?: DomainMachine | undefined }): void {
  const { domain, disks, hardware, mac, moreCards } = vm;
  if (domain === undefined) return;
  if (hardware === undefined) invalid('vm.domain', 'needs the section vm.hardware');
  for (const section of sectionNames)
    for (const why of sectionObjections(section, domain[section])) invalid(`vm.domain.${section}`, why);
  const lists = [
    ['devices', deviceObjections],
    ['added', deviceObjections],
    ['smbios', smbiosObjections],
  ] as const;
  for (const [list, objectionsTo] of lists)
    for (const [index, item] of (domain[list] ?? []).entries())
      for (const why of objectionsTo(item)) invalid(`vm.domain.${list}[${index}]`, why);
  const macs = [mac, ...moreCards.map((card) => card.mac)];
  const devices = devicesOf(domain, macs);
  const requireOnce = (what: string, wanted: readonly string[], found: readonly unknown[]): void => {
    if (JSON.stringify(wanted.toSorted()) !== JSON.stringify(found.toSorted()))
      invalid('vm.domain.devices', `must have one device for each ${what}`, found);
  };
  requireOnce(
    'disk and CD-ROM drive',
    [...disks, ...hardware.cdroms].map(({ name }) => name),
    devices.flatMap((device) => device['drive'] ?? []),
  );
  requireOnce(
    'NIC',
    macs,
    devices.filter(isNic).map((device) => device['mac']),
  );
}
