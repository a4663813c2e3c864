/** The guest's virtual machine, as one list of QEMU arguments, so that all replicas run the same machine. */
import { existsSync, statSync } from 'node:fs';
import { dirname, join } from 'node:path';

import { ovmfDirectory } from '../../lib/bundled.js';
import { type DomainMachine, topologyOf } from '../../lib/domain.js';
import type { Hardware } from '../../lib/hardware.js';
import { domainDeviceArguments, optionsOf } from './domain-arguments.js';
import {
  type Devices,
  displayArguments,
  driveArguments,
  escaped,
  nicArguments,
  rescueArguments,
  rngArguments,
  slotOption,
} from './qemu-devices.js';

/**
 * How the end of a boot is detected: the guest reports it, its agent answers, or it is assumed. Only clients
 * can see whether its port answers.
 */
export type Readiness = 'service' | 'agent' | 'port' | 'started';

/** The CPU settings. Guest state depends on them, so they must be equal on all replicas. */
export interface Processors {
  readonly accelerator: 'kvm' | 'tcg';
  /** One of QEMU's models, with features; null: the default of the accelerator. */
  readonly cpuModel: string | null;
  readonly cpus: number;
}

export interface QemuMachine extends Processors, Devices {
  readonly binary: string;
  /** null: the boot loader on the first disk is started. */
  readonly kernel: string | null;
  readonly initrd: string | null;
  readonly append: string;
  readonly memoryMiB: number;
  /** The guest's static address and prefix, a.b.c.d/n. */
  readonly address: string;
  /** A file of at least `memoryMiB` for the guest's memory; null for memory that is private to QEMU. */
  readonly ramPath: string | null;
  /** The argument of `-chardev` for the guest's console, without an id: `file,path=...`. */
  readonly console: string;
  /** This host's file of UEFI variables. Absent: the VM has a BIOS. */
  readonly uefiVariables?: string;
  /** For the operator. */
  readonly qmpSocket: string;
  /** Where the guest or its agent reports readiness: a path, or an inherited descriptor. */
  readonly readySocket: string | number;
  readonly ready: Readiness;
  /** The guest has a pvpanic device, or a watchdog. Either pauses it when it fires. */
  readonly panicDevice?: boolean;
  readonly watchdog?: boolean;
  /** In place of the devices of `hardware`. */
  readonly domain?: DomainMachine | undefined;
  /** The user and group that QEMU switches to before the guest runs; null: unchanged. */
  readonly user: number | null;
}

/**
 * A guest that escapes into QEMU cannot start programs or change its resource limits. Changing the user stays
 * allowed, because QEMU drops its privileges that way after it has opened its files, and cannot regain them.
 */
export const sandbox = 'on,obsolete=deny,elevateprivileges=allow,spawn=deny,resourcecontrol=deny';

/**
 * A versioned type instead of the alias `pc`, so that hosts with different QEMU versions have the same
 * machine and can load each other's guests.
 */
export const machineType = 'pc-i440fx-7.2';

export function machineTypeOf(hardware: Hardware | undefined): string {
  return hardware?.machine === 'q35' ? 'pc-q35-7.2' : machineType;
}

/** Every host supports these. */
export const oneEmulated: Processors = { accelerator: 'tcg', cpuModel: null, cpus: 1 };

/**
 * What QEMU 7.2 can emulate. Later versions emulate more, and `max` has all of it: a guest that has found it when it booted
 * would not survive on a host with 7.2.
 */
const emulated = [
  '3dnow 3dnowext abm acpi adx aes arat avx avx2 bmi1 bmi2 clflushopt clwb cr8legacy erms f16c fma',
  'fsgsbase la57 mmxext monitor movbe mpx npt pclmulqdq pdpe1gb pks pku popcnt rdrand rdtscp smap smep',
  'ss sse4.1 sse4.2 sse4a ssse3 svme-addr-chk umip vaes vgif xgetbv1 xsave xsaveopt',
].flatMap((line) => line.split(' '));

/** For VMs whose configuration names no model. These must never change: existing guests have them. */
const defaultModels = {
  tcg: ['qemu64', ...emulated.map((feature) => `${feature}=on`)].join(','),
  kvm: 'Nehalem',
} as const;

/** QEMU's default of 40 address bits must also reach the PCI holes, and stay below the range that AMD reserves at 1,012 GiB. */
const narrowMemoryMaxMiB = 960 * 1024;

/** Names of the virtio ports. */
const readyPorts = {
  service: 'falcon.ready',
  agent: 'org.qemu.guest_agent.0',
  port: 'falcon.ready',
  started: 'falcon.ready',
} as const;

/** The CPU model that the guest sees, on any version of QEMU. */
export function modelOf({ accelerator, cpuModel }: Omit<Processors, 'cpus'>): string {
  return cpuModel ?? defaultModels[accelerator];
}

/**
 * With `enforce`, QEMU fails on a host that lacks a feature of the model, instead of running a different
 * guest.
 */
export function processorArguments(processors: Processors): string[] {
  const { accelerator, cpus } = processors;
  const model = modelOf(processors);
  return accelerator === 'kvm'
    ? ['-accel', 'kvm', '-cpu', `${model},enforce`, '-smp', String(cpus)]
    : ['-accel', 'tcg,thread=multi', '-cpu', model, '-smp', String(cpus)];
}

/** Falcon's own builds have their firmware beside the binary. */
export function firmwareArguments(binary: string): string[] {
  const firmware = join(dirname(binary), 'share');
  return existsSync(firmware) ? ['-L', firmware] : [];
}

export function qemuArguments(m: QemuMachine): string[] {
  return [
    ...['-nodefaults', '-no-user-config', '-display', 'none', '-no-reboot'],
    ...['-sandbox', sandbox],
    ...(m.user === null ? [] : ['-run-with', `user=${m.user}:${m.user}`]),
    ...firmwareArguments(m.binary),
    ...(m.domain === undefined ? ownMachine(m) : domainMachine(m, m.domain)),
    ...rescueArguments(m),
    ...['-qmp', `unix:${escaped(m.qmpSocket)},server=on,wait=off`],
  ];
}

/** QEMU's main loop would poll an eventfd for each of the 64 queues on every frame. The guest sees no difference. */
const serialWithoutEventfds = ['-global', 'virtio-serial-pci.ioeventfd=off'];

function readyArguments({ readySocket }: QemuMachine): string[] {
  const place = typeof readySocket === 'number' ? `fd=${readySocket}` : `path=${escaped(readySocket)}`;
  return ['-chardev', `socket,id=ready,${place}`];
}

function ownMachine(m: QemuMachine): string[] {
  return [
    ...['-machine', `${machineTypeOf(m.hardware)},hpet=off,memory-backend=ram,usb=off`],
    ...processorArguments(m),
    ...(m.memoryMiB > narrowMemoryMaxMiB ? ['-global', 'x86_64-cpu.phys-bits=42'] : []),
    // The RTC follows the guest's virtual clock, so that the time of day is transferred with the guest.
    ...['-rtc', `base=${m.hardware?.rtc ?? 'utc'},clock=vm`],
    ...boardArguments(m, 'ram'),
    ...driveArguments(m),
    ...['-chardev', `${m.console},id=console`, '-serial', 'chardev:console'],
    ...serialWithoutEventfds,
    ...['-device', `virtio-serial-pci${slotOption(m, 'serial')}`],
    ...readyArguments(m),
    ...['-device', `virtserialport,chardev=ready,name=${readyPorts[m.ready]}`],
    ...nicArguments(m),
    // After all other devices, so that those keep their slots.
    ...(m.panicDevice === true
      ? ['-device', `pvpanic-pci${slotOption(m, 'panic')}`, '-action', 'panic=pause']
      : []),
    ...(m.watchdog === true
      ? ['-device', `i6300esb${slotOption(m, 'watchdog')}`, '-action', 'watchdog=pause']
      : []),
    ...displayArguments(m),
    ...rngArguments(m),
  ];
}

/** A migration names the memory by its id, and the RTC's state counts from the host's clock. */
function domainMachine(m: QemuMachine, domain: DomainMachine): string[] {
  return [
    ...['-machine', `${domain.machineType},memory-backend=pc.ram${optionsOf(domain.machine)}`],
    ...processorArguments({ ...m, cpuModel: `${modelOf(m)}${optionsOf(domain.cpu)}` }),
    ...['-smp', `${m.cpus}${optionsOf(topologyOf(domain, m.cpus))}`],
    ...['-rtc', `clock=host${optionsOf(domain.rtc)}`],
    ...boardArguments(m, 'pc.ram', ',x-use-canonical-path-for-ramblock-id=off'),
    ...['-chardev', `${m.console},id=console`],
    ...readyArguments(m),
    ...serialWithoutEventfds,
    ...domainDeviceArguments(domain, m, readyPorts[m.ready]),
  ];
}

function boardArguments(m: QemuMachine, ramId: string, ramOptions = ''): string[] {
  const ram =
    m.ramPath === null ? 'memory-backend-memfd' : `memory-backend-file,mem-path=${escaped(m.ramPath)}`;
  return [
    ...(m.hardware?.uuid == null ? [] : ['-uuid', m.hardware.uuid]),
    ...['-m', `${m.memoryMiB}M`],
    ...['-object', `${ram},id=${ramId},size=${m.memoryMiB}M,share=on${ramOptions}`],
    ...(m.kernel === null || m.initrd === null || m.rescue != null
      ? []
      : ['-kernel', m.kernel, '-initrd', m.initrd, '-append', `${m.append} falcon.ip=${m.address}`]),
    ...(m.uefiVariables === undefined ? [] : uefiArguments(m.uefiVariables, m)),
  ];
}

/** Of Debian's package ovmf: the build that Debian 12 and 13 both have. */
export const uefi = {
  code: join(ovmfDirectory, 'OVMF_CODE_4M.fd'),
  variables: join(ovmfDirectory, 'OVMF_VARS_4M.fd'),
} as const;

/** With SMM, and with Microsoft's keys enrolled. */
export const secureUefi = {
  code: join(ovmfDirectory, 'OVMF_CODE_4M.secboot.fd'),
  variables: join(ovmfDirectory, 'OVMF_VARS_4M.ms.fd'),
} as const;

/**
 * A VM that was made with the smaller build, which only Debian 12 has, keeps it: its variables work with no
 * other.
 */
const smallUefi = { code: join(ovmfDirectory, 'OVMF_CODE.fd'), variablesBytes: 128 * 1024 } as const;

export function uefiCodeFor(variables: string): string {
  return (statSync(variables).size === smallUefi.variablesBytes ? smallUefi : uefi).code;
}

function uefiArguments(variables: string, { hardware, mediaDirectory = '' }: Devices): string[] {
  const code =
    hardware?.uefiCode === undefined ? uefiCodeFor(variables) : join(mediaDirectory, hardware.uefiCode);
  const secure = ['-machine', 'smm=on', '-global', 'driver=cfi.pflash01,property=secure,value=on'];
  return [
    ...(hardware?.secureBoot === true ? secure : []),
    ...['-drive', `if=pflash,unit=0,format=raw,readonly=on,file=${escaped(code)}`],
    // QEMU would otherwise open the file again after a migration, when it is no longer root.
    ...['-drive', `if=pflash,unit=1,format=raw,auto-read-only=off,file=${escaped(variables)}`],
  ];
}
