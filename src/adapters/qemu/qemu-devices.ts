/** QEMU's arguments for the PCI devices and drives of a VM. */
import { statSync } from 'node:fs';
import { join } from 'node:path';

import { bounds } from '../../lib/bounds.js';
import type { DiskPlace } from '../../lib/disks.js';
import type { Settings } from '../../lib/domain.js';
import {
  type Cdrom,
  type Hardware,
  hotPlugPorts,
  portsPerSlot,
  rootPortOf,
  rootPortSlots,
  slotsOf,
} from '../../lib/hardware.js';
import { sizeOf } from '../disks/disk-files.js';

export interface Devices {
  /** Absent: QEMU assigns PCI slots in the order of the arguments, which therefore must not change. */
  readonly hardware?: Hardware | undefined;
  /** Where the CD-ROM images are. */
  readonly mediaDirectory?: string;
  /** The image that the VM boots from, in an extra drive. */
  readonly rescue?: string | null;
  /** QEMU's VNC server listens here if the VM has a display. */
  readonly vncSocket?: string;
  /** QEMU's descriptor of swtpm's control channel, if the VM has a TPM. */
  readonly tpmFd?: number;
  readonly disks: readonly DiskPlace[];
  /** Of its NICs. */
  readonly macs: readonly string[];
  /** Of its networks, in bytes. */
  readonly mtu: number;
  /** For each NIC, what follows `tap,id=net0,` in -netdev. */
  readonly netdevs: readonly string[];
}

/** What the devices that a guest sees follow from. */
export type Layout = Pick<Devices, 'hardware' | 'disks' | 'macs' | 'mtu'>;

/** Each AHCI controller has six ports: the first four for disks, the other two for CD-ROM drives. */
const sataPorts = { disks: 4, cdroms: 2 } as const;

/** Enough for 1280x800 at 32 bits. The saved device state contains all of it. */
const videoMemoryMiB = 4;

/** Doubles commas, since a single one ends a value in QEMU's options. */
export function escaped(value: string): string {
  return value.replaceAll(',', ',,');
}

/** The image is larger than the disk, so QEMU gets an explicit size, which cannot change while it runs. */
export function isLimited({ path, bytes }: DiskPlace): boolean {
  return sizeOf(path) > bytes;
}

/** The settings that put `device`, one of `slotNames`, into its slot. */
function slotOf({ hardware }: Layout, device: string): Settings {
  if (hardware === undefined) return {};
  const slot = slotsOf(hardware).get(device)!;
  const port = rootPortOf(hardware.machine, device, slot);
  if (port !== null) return { bus: `port${port}`, addr: '0' };
  return { bus: hardware.machine === 'q35' ? 'pcie.0' : 'pci.0', addr: `0x${slot.toString(16)}` };
}

/** As `slotOf`, to follow another option. */
export function slotOption(devices: Devices, device: string): string {
  return optionText(slotOf(devices, device));
}

function optionText(settings: Settings): string {
  const textOf = (value: Settings[string]): string =>
    typeof value === 'boolean' ? (value ? 'on' : 'off') : escaped(String(value));
  return Object.entries(settings)
    .map(([name, value]) => `,${name}=${textOf(value)}`)
    .join('');
}

function deviceArguments({ driver, ...settings }: Settings): string[] {
  return ['-device', `${String(driver)}${optionText(settings)}`];
}

export function displayArguments(devices: Devices): string[] {
  if (devices.hardware?.display !== 'vga') return [];
  return [
    '-device',
    `VGA,vgamem_mb=${videoMemoryMiB}${slotOption(devices, 'display')}`,
    ...vncArguments(devices),
  ];
}

/** falcond paces the keys: those that QEMU delays would be in no checkpoint. */
export function vncArguments({ vncSocket }: Devices): string[] {
  return vncSocket === undefined ? [] : ['-vnc', `unix:${escaped(vncSocket)},key-delay-ms=0`];
}

export function rngArguments(devices: Devices): string[] {
  return devices.hardware?.rng === true ? ['-device', `virtio-rng-pci${slotOption(devices, 'rng')}`] : [];
}

export function nicArguments(devices: Devices): string[] {
  const nics = devices.macs.flatMap((_mac, index) => [
    ...['-netdev', `tap,id=net${index},${devices.netdevs[index] ?? ''}`],
    ...deviceArguments(nicDevice(devices, index)),
  ]);
  return [...(hasDiskPorts(devices) ? [] : rootPortArguments(devices)), ...nics];
}

/** A port must precede its device. Without hot-plug only NICs have one, and the order of earlier releases stays. */
function hasDiskPorts({ hardware }: Devices): boolean {
  return hardware !== undefined && hotPlugPorts(hardware).length > 0;
}

/** A guest that loads a checkpoint has not moved, so QEMU must not ask it to announce itself. */
export function nicDevice(devices: Layout, index: number): Settings {
  const { hardware, macs, mtu } = devices;
  const common = { netdev: `net${index}`, mac: macs[index]!, romfile: '' };
  // Only an MTU other than the default is advertised to the guest.
  const size = mtu === 1500 ? {} : { host_mtu: mtu };
  const device =
    hardware?.nicModels[index] === 'e1000e'
      ? { driver: 'e1000e', ...common }
      : { driver: 'virtio-net-pci', ...common, guest_announce: false, ...size };
  return { ...device, ...slotOf(devices, `nic${index}`) };
}

/** Firmware numbers buses in the order of their ports, so the ports before the last used one exist too. */
function rootPortArguments({ hardware, macs }: Devices): string[] {
  if (hardware?.machine !== 'q35') return [];
  const slots = slotsOf(hardware);
  const hotPlug = hotPlugPorts(hardware);
  const used = macs.map((_, index) => rootPortOf('q35', `nic${index}`, slots.get(`nic${index}`)!)!);
  return Array.from({ length: Math.max(0, ...used, ...hotPlug) }, (_, index) => {
    const port = index + 1;
    const address = `${rootPortSlots[Math.floor(index / portsPerSlot)]!.toString(16)}.${index % portsPerSlot}`;
    const hotplug = hotPlug.includes(port) ? 'on' : 'off';
    return [
      '-device',
      `pcie-root-port,id=port${port},chassis=${port},bus=pcie.0,addr=${address},multifunction=on,hotplug=${hotplug}`,
    ];
  }).flat();
}

/** Disks, CD-ROM drives, and their controllers. */
export function driveArguments(devices: Devices): string[] {
  const cdroms = devices.hardware?.cdroms ?? [];
  const scsi = cdroms.some(({ bus }) => bus === 'virtio-scsi');
  return [
    ...(hasDiskPorts(devices) ? rootPortArguments(devices) : []),
    ...sataControllerArguments(devices),
    ...devices.disks.flatMap((disk, index) => diskArguments(devices, disk, index)),
    ...(scsi ? ['-device', `virtio-scsi-pci,id=cdroms${slotOption(devices, 'cdroms')}`] : []),
    ...cdroms.flatMap((cdrom, index) => cdromArguments(devices, cdrom, index)),
  ];
}

interface SataPort {
  readonly controller: number;
  readonly port: number;
}

export function sataPortOf(kind: keyof typeof sataPorts, index: number): SataPort {
  const first = kind === 'disks' ? 0 : sataPorts.disks;
  return { controller: Math.floor(index / sataPorts[kind]), port: first + (index % sataPorts[kind]) };
}

/** The first controller of q35 is part of its chipset. */
export function isBuiltInSata({ hardware }: Pick<Layout, 'hardware'>, controller: number): boolean {
  return hardware?.machine === 'q35' && controller === 0;
}

function sataBus(devices: Layout, { controller, port }: SataPort): string {
  return `${isBuiltInSata(devices, controller) ? 'ide' : `sata${controller}`}.${port}`;
}

function sataControllerArguments(devices: Devices): string[] {
  const used = (kind: keyof typeof sataPorts, drives: readonly { readonly bus: string }[]): number[] =>
    drives.flatMap(({ bus }, index) => (bus === 'sata' ? [sataPortOf(kind, index).controller] : []));
  const controllers = new Set([
    ...used('disks', devices.disks),
    ...used('cdroms', devices.hardware?.cdroms ?? []),
  ]);
  return [...controllers]
    .filter((controller) => !isBuiltInSata(devices, controller))
    .flatMap((n) => ['-device', `ich9-ahci,id=sata${n}${slotOption(devices, `sata${n}`)}`]);
}

function bootIndexOf({ hardware, disks }: Layout, name: string): Settings {
  if (hardware === undefined) return {};
  const all = [...disks, ...hardware.cdroms].map((drive) => drive.name);
  const position = (hardware.bootOrder.length > 0 ? hardware.bootOrder : all).indexOf(name);
  // Index 0 belongs to a kernel that is booted directly, or to a rescue image.
  return position < 0 ? {} : { bootindex: position + 1 };
}

/**
 * Uses the host's page cache, which falcond shares. A guest's flush is an fsync. An I/O error or a full
 * volume pauses the guest instead of reaching it, since the other replicas' guests would not see that error.
 */
export function diskNode(place: DiskPlace, filename = place.path): Record<string, unknown> {
  const { name, path, bytes } = place;
  const isDevice = statSync(path).isBlockDevice();
  const driver = isDevice ? 'host_device' : 'file';
  // What a device returns after a discard is undefined, so a checkpoint would have to read the whole range.
  const discard = isDevice ? 'ignore' : 'unmap';
  return {
    ...{ driver: 'raw', 'node-name': name, discard, file: { driver, filename } },
    ...(isLimited(place) ? { size: bytes } : {}),
  };
}

export function diskNodeArguments(place: DiskPlace): string[] {
  return ['-blockdev', JSON.stringify(diskNode(place))];
}

/** QEMU keeps the TPM's state on the block node of the same name. */
export function tpmArguments({ tpmFd }: Devices, disk: string): string[] {
  return ['-chardev', `socket,id=swtpm,fd=${tpmFd}`, '-tpmdev', `emulator,id=${disk},chardev=swtpm`];
}

function diskArguments(devices: Devices, place: DiskPlace, index: number): string[] {
  return [
    ...diskNodeArguments(place),
    ...(place.bus === 'tpm' ? tpmArguments(devices, place.name) : []),
    ...diskDevices(devices, place, index).flatMap(deviceArguments),
  ];
}

/** A disk's controller, if it has one of its own, and the disk. */
export function diskDevices(
  devices: Layout,
  { name, bus, serial = name }: DiskPlace,
  index: number,
): Settings[] {
  const drive = {
    ...{ drive: name, serial, werror: 'stop', rerror: 'stop', 'write-cache': 'on' },
    ...bootIndexOf(devices, name),
  };
  const slot = slotOf(devices, `disk${index}`);
  switch (bus) {
    case 'virtio-blk':
      return [{ driver: 'virtio-blk-pci', ...drive, discard: true, ...slot }];
    case 'virtio-scsi':
      return [
        { driver: 'virtio-scsi-pci', id: `scsi-${name}`, ...slot },
        { driver: 'scsi-hd', bus: `scsi-${name}.0`, ...drive },
      ];
    case 'sata':
      return [{ driver: 'ide-hd', bus: sataBus(devices, sataPortOf('disks', index)), ...drive }];
    case 'tpm':
      return [{ driver: 'tpm-crb', tpmdev: name }];
  }
}

function cdromArguments(devices: Devices, { name, bus, image }: Cdrom, index: number): string[] {
  const device =
    bus === 'sata'
      ? `ide-cd,bus=${sataBus(devices, sataPortOf('cdroms', index))}`
      : `scsi-cd,bus=cdroms.0,scsi-id=${index}`;
  const drive = `${device}${optionText(bootIndexOf(devices, name))}`;
  if (image === null) return ['-device', drive];
  const { nodeName, args } = cdromNode(devices, image, index);
  return [...args, '-device', `${drive},drive=${nodeName},rerror=stop`];
}

/** After all other devices, in the first free slot, so that none of them moves. */
export function rescueArguments(devices: Devices): string[] {
  if (devices.rescue == null) return [];
  const { nodeName, args } = cdromNode(devices, devices.rescue, bounds.guestCdromsMax);
  const drive = `ide-cd,bus=rescue.0,drive=${nodeName},rerror=stop,bootindex=0`;
  return ['-device', 'ich9-ahci,id=rescue', ...args, '-device', drive];
}

/** Disk names have no underscore, so this cannot be one of them. */
export function cdromNodeName(index: number): string {
  return `cdrom_${index}`;
}

export function cdromNode(
  { mediaDirectory = '' }: Devices,
  image: string,
  index: number,
): { readonly nodeName: string; readonly args: readonly string[] } {
  const nodeName = cdromNodeName(index);
  const file = { driver: 'file', filename: join(mediaDirectory, image) };
  const node = { driver: 'raw', 'node-name': nodeName, 'read-only': true, file };
  return { nodeName, args: ['-blockdev', JSON.stringify(node)] };
}
