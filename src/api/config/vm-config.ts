/** The part of the configuration that describes the VM. */
import { isIP } from 'node:net';

import * as z from 'zod';

import { bounds } from '../../lib/bounds.js';
import { cpuModelPattern, featureObjection } from '../../lib/cpu-models.js';
import { diskBuses } from '../../lib/disks.js';
import { backupSettings } from '../../lib/release-mode.js';
import { domainCpuSchema, domainSchema } from './domain-config.js';
import {
  file,
  integer,
  interfaceName,
  ipv4Address,
  list,
  lowerCaseName,
  milliseconds,
  tcpPort,
  text,
} from '../fields.js';
import { hardwareSchema } from './hardware-config.js';
import { parse, type Parsed, valueHidden } from '../schema.js';

export const accelerators = ['kvm', 'tcg'] as const;

export const firmwares = ['kernel', 'bios', 'uefi'] as const;

export const readinesses = ['service', 'agent', 'port', 'started'] as const;

const KiB = 1024;
const second = 1000;
const hour = 3600 * second;

const anyAddress = z
  .string('must be an IP address')
  .refine((given) => isIP(given) !== 0, 'must be an IP address');
const mac = text(/^[0-9a-f][02468ace](:[0-9a-f]{2}){5}$/, 'a unicast MAC address like 52:54:00:fa:1c:01', 17);
const prefix = integer({ min: 1, max: 30, unit: 'bits' })
  .default(24)
  .describe('The prefix length of `address`.');
const firstMac = mac.default('52:54:00:fa:1c:01').describe('The MAC address of the first NIC.');
const firstAddress = ipv4Address.default('10.77.1.10').describe('The static IPv4 address of the first NIC.');

const cpuModel = text(
  cpuModelPattern,
  'a QEMU CPU model with optional features, like Haswell-v4,+md-clear',
  bounds.cpuModelMaxChars,
).superRefine((model, context) => {
  const message = featureObjection(model);
  if (message !== null) context.addIssue({ code: 'custom', message, params: valueHidden });
});

/** Errors: CONFIG_INVALID. */
export function checkCpuModel(value: unknown, path: string): string {
  return parse(cpuModel, value, path);
}

export const cpuSpecSchema = z.strictObject({
  accelerator: z.enum(accelerators),
  cpuModel: cpuModel.nullable(),
  qemu: file.nullable(),
  domain: domainCpuSchema.optional().describe('`vm.domain.cpu`, as `{cpu}`.'),
});

const diskSchema = z.strictObject({
  name: lowerCaseName.describe("The disk's name."),
  sizeMiB: integer({ min: 1, max: 64 * 1024 * KiB, unit: 'MiB' }).describe("The disk's size."),
  bus: z
    .enum([...diskBuses, 'tpm'])
    .default('virtio-blk')
    .describe(
      'How the disk is attached. `tpm`: the guest gets a [TPM](../operating/secure-boot.md) in its place, whose state it holds. `sata` and `tpm` need `vm.hardware`.',
    ),
  serial: text(/^[\x20-\x7e]+$/, 'printable ASCII', bounds.diskSerialMaxChars)
    .optional()
    .describe("The serial number that the guest sees. Absent: the disk's name."),
});

const cardSchema = z.strictObject({
  mac: mac.describe("The NIC's MAC address."),
  tap: interfaceName.describe("The NIC's tap on each host."),
  address: ipv4Address
    .nullable()
    .default(null)
    .describe("The guest's address on that network. `null`: Falcon does not know it."),
  prefix,
});

const qemuVmSchema = z.strictObject({
  kind: z.literal('qemu').describe('A QEMU guest.'),
  name: lowerCaseName.default('vm').describe("The guest's name."),
  qemu: file
    .nullable()
    .default(null)
    .describe('The path of the patched QEMU. `null`: the one that comes with Falcon.'),
  firmware: z
    .enum(firmwares)
    .default('kernel')
    .describe('`kernel`: boot `vm.kernel` directly. `bios`, `uefi`: boot from a disk.'),
  ready: z
    .enum(readinesses)
    .default('service')
    .describe(
      'What `falcon up` and the service guard wait for after a boot. The network and protection wait for nothing. `service`: when it writes `ready` to its port `falcon.ready`. `agent`: when its guest agent responds. `port`: at once, while `falcon up` waits until `vm.port` accepts a connection. `started`: after `readyAfterMs`.',
    ),
  readyAfterMs: milliseconds(0, hour)
    .default(0)
    .describe('With `ready` `started`: the delay from the start of the VM.'),
  kernel: file
    .nullable()
    .default(null)
    .describe("The path of the guest's kernel. `null`: that of Falcon's small guest."),
  initrd: file
    .nullable()
    .default(null)
    .describe("The path of the guest's initrd. `null`: that of Falcon's small guest."),
  append: text(/^[\x20-\x7e]*$/, 'printable ASCII', bounds.kernelAppendMaxChars)
    .default('')
    .describe("Added to the kernel's command line."),
  memoryMiB: integer({ min: 32, max: 1024 * KiB, unit: 'MiB' })
    .default(256)
    .describe("The guest's memory."),
  cpus: integer({ min: 1, max: bounds.guestCpusMax, unit: 'processors' })
    .default(1)
    .describe('The number of vCPUs.'),
  disks: list(diskSchema, { min: 0, max: bounds.guestDisksMax })
    .default([])
    .describe("The VM's [disks](../concepts/disks.md). Every host has a replica of each."),
  removedDisks: z
    .array(lowerCaseName)
    .max(bounds.removedDisksMax)
    .optional()
    .describe(
      'The names of the disks that `falcon disk remove` has removed. No other disk may have one, since their images are kept.',
    ),
  accelerator: z
    .enum(accelerators)
    .default('tcg')
    .describe(
      "`kvm`, or `tcg` for emulation; the same on all hosts. `falcon init` writes `kvm` if the guest's kernel boots with it.",
    ),
  cpuModel: cpuModel
    .nullable()
    .default(null)
    .describe(
      'A QEMU [CPU model](../operating/cpu-models.md) with optional features. With KVM, `falcon init` writes the best one that all hosts support. `null`: `Nehalem` with KVM, else all that QEMU 7.2 emulates.',
    ),
  mac: firstMac,
  address: firstAddress,
  prefix,
  tap: interfaceName.default('vm0').describe("The first NIC's tap on each host."),
  moreCards: list(cardSchema, { min: 0, max: bounds.guestCardsMax - 1 })
    .default([])
    .describe('Further NICs, each on a network of its own.'),
  mtu: integer({ min: 576, max: 65_000, unit: 'bytes' })
    .default(1500)
    .describe(
      "The MTU of the VM's networks. Falcon advertises it to the guest and sets it on the taps, but not on the hosts' bridges and links.",
    ),
  port: tcpPort
    .default(6379)
    .describe(
      "The TCP port of the VM's service. If a `manifest.json` beside `vm.kernel` names a port, that is the default.",
    ),
  moreAddresses: list(anyAddress, { min: 0, max: 64 })
    .nullable()
    .default([])
    .describe(
      'IPv4 or IPv6 source addresses that the guest may use beside those of its NICs; frames from others are dropped. `null`: any. IPv6 is filtered only if an IPv6 address is listed.',
    ),
  connectionsMax: integer({ min: 64, max: 16 * KiB, unit: 'connections' })
    .default(4096)
    .describe(
      'TCP [connections](../concepts/connections.md) that are translated for active backups. Further ones pass unchanged; with `immediate` output they evict the longest idle one. Above 4096, this times `output.queueBytes` must not exceed 16 MiB.',
    ),
  panicDevice: z
    .boolean()
    .default(false)
    .describe(
      "A device through which the guest's kernel reports a panic. `falcon init` and `import` write `true`.",
    ),
  watchdog: z
    .boolean()
    .default(false)
    .describe(
      'A watchdog (i6300esb). Once a program in the guest has started it, that program must keep resetting it.',
    ),
  offloads: z
    .boolean()
    .optional()
    .describe(
      'The virtio NICs offer checksum and TCP segmentation offloads, which speed up large transfers. Changing it needs `falcon down` and `up`. Absent: `false`. New VMs get `true`.',
    ),
  hardware: hardwareSchema
    .optional()
    .describe(
      'The [virtual hardware](../operating/hardware.md). Absent: i440fx without a display, and PCI slots in the order of the devices.',
    ),
  domain: domainSchema
    .optional()
    .describe(
      'Written by [`falcon protect`](../operating/libvirt.md) and [`falcon import --proxmox`](../operating/proxmox.md): the machine that the VM had before, in place of the devices of `vm.hardware`. Do not edit it.',
    ),
  backups: z
    .enum(backupSettings)
    .optional()
    .describe(
      "Whether [backups](../concepts/backup-modes.md) execute the input or receive checkpoints. The primary's value applies. Absent: `active`. New clusters get `auto`, or `passive` with a witness unless `output.release` is `immediate`.",
    ),
  onPoweroff: z
    .enum(['stop', 'restart'])
    .optional()
    .describe(
      'What follows when the guest [powers itself off](../operating/lifecycle.md#power-off). Absent: `restart`. `falcon import` writes `stop`.',
    ),
  readyTimeoutMs: milliseconds(second, hour)
    .default(120 * second)
    .describe(
      'How long `falcon up` waits for the guest to become ready. The guest keeps running after that; with `--foreground` the command shuts it down.',
    ),
  quorumReadyWaitMs: milliseconds(0, hour)
    .default(15 * second)
    .describe(
      'After a boot, how long `falcon up` waits for the remaining guests once a majority runs. With `firstBoot: each`, input waits for their QEMUs to start.',
    ),
});

const noVmSchema = z.strictObject({
  kind: z
    .literal('none')
    .describe('A small built-in service instead of a guest, for trying and measuring the log.'),
  mac: firstMac,
  address: firstAddress,
  tap: interfaceName.nullable().default(null).describe("The service's tap. `null`: it has no network."),
});

export const vmSchema = z.discriminatedUnion('kind', [qemuVmSchema, noVmSchema]);

export type DiskConfig = Parsed<typeof diskSchema>;
export type CardConfig = Parsed<typeof cardSchema>;
export type QemuVmConfig = Parsed<typeof qemuVmSchema>;
export type NoVmConfig = Parsed<typeof noVmSchema>;
export type VmConfig = QemuVmConfig | NoVmConfig;

/** All NICs of the VM that have a tap, in the guest's order. */
export function cardsOf(vm: VmConfig): readonly CardConfig[] {
  if (vm.tap === null) return [];
  const { mac: own, tap, address } = vm;
  return vm.kind === 'none'
    ? [{ mac: own, tap, address, prefix: 24 }]
    : [{ mac: own, tap, address, prefix: vm.prefix }, ...vm.moreCards];
}
