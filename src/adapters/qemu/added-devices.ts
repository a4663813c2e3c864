/** QMP's arguments for a disk or NIC that is added to a running QEMU. They make the devices that a start would. */
import { devicesOf, type Settings } from '../../lib/domain.js';
import { domainDisk, domainNic } from './domain-arguments.js';
import { diskDevices, nicDevice } from './qemu-devices.js';
import { hasOffloads, linkSocketOf, type QemuOptions } from './qemu-process.js';

export interface AddedDevice {
  readonly kind: 'disk' | 'nic';
  readonly index: number;
  /** For `device_add`, in this order. Each has an id. */
  readonly frontends: readonly Settings[];
  /** Of a NIC: for `netdev_add`, without the tap. */
  readonly netdev?: Settings;
}

/** `device`: like `disk1` or `nic2`. */
export function addedDevice(options: QemuOptions, device: string): AddedDevice {
  const kind = device.startsWith('disk') ? 'disk' : 'nic';
  const index = Number(device.slice(kind.length));
  const settings = kind === 'disk' ? diskFrontends(options, index) : nicFrontends(options, index);
  // Another drive may have the boot index until the next boot.
  const frontends = settings.map((one) => ({
    id: `plugged-${device}-${String(one['driver'])}`,
    ...Object.fromEntries(Object.entries(one).filter(([name]) => name !== 'bootindex')),
  }));
  if (kind === 'disk') return { kind, index, frontends };
  const netdev = {
    ...{ type: 'tap', id: `net${index}`, falcon: linkSocketOf(options, index) },
    'falcon-offloads': hasOffloads(options, index),
    'falcon-udp-offloads': options.domain !== undefined && settings[0]?.['driver'] === 'virtio-net-pci',
  };
  return { kind, index, frontends, netdev };
}

/** The names of the CD-ROM drives, in the order of QEMU's arguments. */
export function drivesInOrder({ hardware, domain, macs }: QemuOptions): string[] {
  const names = (hardware?.cdroms ?? []).map(({ name }) => name);
  if (domain === undefined) return names;
  return devicesOf(domain, macs)
    .map(({ drive }) => String(drive))
    .filter((name) => names.includes(name));
}

function diskFrontends(options: QemuOptions, index: number): Settings[] {
  const disk = options.disks[index]!;
  if (options.domain === undefined) return diskDevices(options, disk, index);
  return devicesOf(options.domain, options.macs)
    .filter(({ drive }) => drive === disk.name)
    .map((device) => domainDisk(device));
}

function nicFrontends(options: QemuOptions, index: number): Settings[] {
  if (options.domain === undefined) return [nicDevice(options, index)];
  return devicesOf(options.domain, options.macs)
    .filter(({ mac }) => mac === options.macs[index])
    .map((device) => domainNic(device, options));
}
