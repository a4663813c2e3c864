/** The part of the configuration that describes the VM. */
import { isIP } from 'node:net';

import { bounds } from '../lib/bounds.js';
import { cpuModelPattern, featureObjection } from '../lib/cpu-models.js';
import { diskBuses } from '../lib/disks.js';
import type { Hardware } from '../lib/hardware.js';
import { backupSettings } from '../lib/release-mode.js';
import type { BackupSetting } from '../lib/release-mode.js';
import { checkHardware } from './hardware-config.js';
import {
  boolean,
  integer,
  invalid,
  isRecord,
  list,
  nullable,
  object,
  oneOf,
  optional,
  text,
  withDefault,
} from './schema.js';
import type { Check } from './schema.js';

/** Every host has a copy of it. */
export interface DiskConfig {
  readonly name: string;
  readonly sizeMiB: number;
  readonly bus: (typeof diskBuses)[number];
  /** The serial number that the guest sees. Absent: its name. */
  readonly serial?: string | undefined;
}

/** A network card behind the first, on a network of its own. */
export interface CardConfig {
  readonly mac: string;
  readonly tap: string;
  /** The guest's address there; null: Falcon does not know it. */
  readonly address: string | null;
  readonly prefix: number;
}

export interface QemuVmConfig {
  readonly kind: 'qemu';
  readonly name: string;
  /** Path of the patched QEMU; null: the one that `cluster/qemu/build` prints. */
  readonly qemu: string | null;
  /** What the guest starts from: the kernel below, or the boot loader on its first disk. */
  readonly firmware: (typeof firmwares)[number];
  /** When it counts as started: when it says so, when its guest agent answers, when its port answers a client, or `readyAfterMs` from its start on. */
  readonly ready: (typeof readinesses)[number];
  readonly readyAfterMs: number;
  /** Paths of the guest's kernel and initrd; null: those that `cluster/guest/build` prints. */
  readonly kernel: string | null;
  readonly initrd: string | null;
  readonly append: string;
  readonly memoryMiB: number;
  readonly cpus: number;
  readonly disks: readonly DiskConfig[];
  /** The same on all hosts: KVM, or emulation. */
  readonly accelerator: 'kvm' | 'tcg';
  /** A QEMU CPU model with optional features; null: Nehalem with KVM, else the default emulated CPU. */
  readonly cpuModel: string | null;
  /** Of its first network card, whose network is `address`. */
  readonly mac: string;
  /** The guest's static address, and the length of its network prefix in bits. */
  readonly address: string;
  readonly prefix: number;
  readonly tap: string;
  readonly moreCards: readonly CardConfig[];
  /** What a packet on its networks may have, in bytes: above 1500, jumbo frames. */
  readonly mtu: number;
  /** The TCP port of the service inside. */
  readonly port: number;
  /** Open TCP connections; the same on every host. */
  readonly connectionsMax: number;
  /** What the guest may use on its network beside `address`. null: it may be whoever it likes. */
  readonly moreAddresses: readonly string[] | null;
  /** The VM has a device by which its kernel tells of a panic, and a watchdog that something inside may feed. */
  readonly panicDevice: boolean;
  readonly watchdog: boolean;
  /** Its virtio NICs offer checksum and TCP segmentation offloads. Absent: they do not. */
  readonly offloads?: boolean | undefined;
  /** Absent: the hardware of earlier releases. */
  readonly hardware?: Hardware | undefined;
  /** What follows when the guest powers itself off. Absent: `restart`. */
  readonly onPoweroff?: 'stop' | 'restart' | undefined;
  /** Absent: `active`. The value on the primary applies. */
  readonly backups?: BackupSetting | undefined;
  readonly readyTimeoutMs: number;
  /** How long a primary waits for a quorum of ready guests before it serves with those that are. */
  readonly quorumReadyWaitMs: number;
}

export interface NoVmConfig {
  readonly kind: 'none';
  readonly mac: string;
  readonly address: string;
  /** null: frames come from tests only. */
  readonly tap: string | null;
}

export type VmConfig = QemuVmConfig | NoVmConfig;

export const accelerators = ['kvm', 'tcg'] as const;

export const firmwares = ['kernel', 'bios', 'uefi'] as const;

export const readinesses = ['service', 'agent', 'port', 'started'] as const;

const KiB = 1024;
const second = 1000;

export const ipv4Address = text(/^((25[0-5]|2[0-4]\d|1\d\d|[1-9]?\d)(\.(?!$)|$)){4}$/, 'an IPv4 address', 15);
const anyAddress: Check<string> = (value, path) =>
  typeof value === 'string' && isIP(value) !== 0 ? value : invalid(path, 'must be an IP address', value);
const mac = text(/^[0-9a-f][02468ace](:[0-9a-f]{2}){5}$/, 'a unicast MAC address like 52:54:00:fa:1c:01', 17);
export const lowerCaseName = text(
  /^[a-z0-9]([a-z0-9-]*[a-z0-9])?$/,
  'a name of lower-case letters, digits and inner hyphens',
  bounds.nodeNameMaxChars,
);
export const interfaceName = text(
  /^[A-Za-z0-9][A-Za-z0-9_.-]*$/,
  'the name of a network interface',
  bounds.interfaceNameMaxChars,
);
export const file = text(/^\/[^\0\n]*$/, 'an absolute path', 4096);
export const tcpPort = integer({ min: 1, max: 65535 });

const cpuModelText = text(
  cpuModelPattern,
  'a QEMU CPU model with optional features, like Haswell-v4,+md-clear',
  bounds.cpuModelMaxChars,
);

export const checkCpuModel: Check<string> = (value, path) => {
  const model = cpuModelText(value, path);
  const objection = featureObjection(model);
  return objection === null ? model : invalid(path, objection);
};

export const checkCpuSpec = object({
  accelerator: oneOf(accelerators),
  cpuModel: nullable(checkCpuModel),
  qemu: nullable(file),
});

const checkDisk = object({
  name: lowerCaseName,
  sizeMiB: integer({ min: 1, max: 64 * 1024 * KiB, unit: 'MiB' }),
  bus: withDefault(oneOf(diskBuses), 'virtio-blk'),
  serial: optional(text(/^[\x20-\x7e]+$/, 'printable ASCII', bounds.diskSerialMaxChars)),
});

const checkCard = object({
  mac,
  tap: interfaceName,
  address: withDefault(nullable(ipv4Address), null),
  prefix: withDefault(integer({ min: 1, max: 30, unit: 'bits' }), 24),
});

const checkQemu = object({
  kind: oneOf(['qemu']),
  name: withDefault(lowerCaseName, 'vm'),
  qemu: withDefault(nullable(file), null),
  firmware: withDefault(oneOf(firmwares), 'kernel'),
  ready: withDefault(oneOf(readinesses), 'service'),
  readyAfterMs: withDefault(integer({ min: 0, max: 3600 * second, unit: 'ms' }), 0),
  kernel: withDefault(nullable(file), null),
  initrd: withDefault(nullable(file), null),
  append: withDefault(text(/^[\x20-\x7e]*$/, 'printable ASCII', bounds.kernelAppendMaxChars), ''),
  memoryMiB: withDefault(integer({ min: 32, max: 1024 * KiB, unit: 'MiB' }), 256),
  cpus: withDefault(integer({ min: 1, max: bounds.guestCpusMax, unit: 'processors' }), 1),
  disks: withDefault(list(checkDisk, { min: 0, max: bounds.guestDisksMax }), []),
  accelerator: withDefault(oneOf(accelerators), 'tcg'),
  cpuModel: withDefault(nullable(checkCpuModel), null),
  mac: withDefault(mac, '52:54:00:fa:1c:01'),
  address: withDefault(ipv4Address, '10.77.1.10'),
  prefix: withDefault(integer({ min: 1, max: 30, unit: 'bits' }), 24),
  tap: withDefault(interfaceName, 'vm0'),
  moreCards: withDefault(list(checkCard, { min: 0, max: bounds.guestCardsMax - 1 }), []),
  mtu: withDefault(integer({ min: 576, max: 65_000, unit: 'bytes' }), 1500),
  port: withDefault(tcpPort, 6379),
  moreAddresses: withDefault(nullable(list(anyAddress, { min: 0, max: 64 })), []),
  connectionsMax: withDefault(integer({ min: 64, max: 16 * KiB, unit: 'connections' }), 4096),
  panicDevice: withDefault(boolean(), false),
  watchdog: withDefault(boolean(), false),
  offloads: optional(boolean()),
  hardware: optional(checkHardware),
  backups: optional(oneOf(backupSettings)),
  onPoweroff: optional(oneOf(['stop', 'restart'])),
  readyTimeoutMs: withDefault(integer({ min: second, max: 3600 * second, unit: 'ms' }), 120 * second),
  quorumReadyWaitMs: withDefault(integer({ min: 0, max: 3600 * second, unit: 'ms' }), 15 * second),
});

const checkNoVm = object({
  kind: oneOf(['none']),
  mac: withDefault(mac, '52:54:00:fa:1c:01'),
  address: withDefault(ipv4Address, '10.77.1.10'),
  tap: withDefault(nullable(interfaceName), null),
});

const kindOnly = oneOf(['qemu', 'none']);

export const checkVm: Check<VmConfig> = (value, path) => {
  if (!isRecord(value)) return invalid(path, 'must be an object', value);
  return kindOnly(value['kind'], `${path}.kind`) === 'qemu' ? checkQemu(value, path) : checkNoVm(value, path);
};

/** All network cards of the VM that have a tap, in the guest's order. */
export function cardsOf(vm: VmConfig): readonly CardConfig[] {
  if (vm.tap === null) return [];
  const { mac: own, tap, address } = vm;
  return vm.kind === 'none'
    ? [{ mac: own, tap, address, prefix: 24 }]
    : [{ mac: own, tap, address, prefix: vm.prefix }, ...vm.moreCards];
}
