/** QEMU's arguments for the devices of a libvirt domain (src/lib/domain.ts), each on a back end of Falcon's. */
import {
  devicesOf,
  type DomainMachine,
  hostMtuOf,
  isAudioCodec,
  isDisplay,
  isNic,
  type Settings,
} from '../../lib/domain.js';
import {
  cdromNode,
  type Devices,
  diskNodeArguments,
  escaped,
  type Layout,
  tpmArguments,
  vncArguments,
} from './qemu-devices.js';

interface Backend {
  readonly args: readonly string[];
  readonly device: Settings;
}

/** To follow another option. */
export function optionsOf(settings: Settings): string {
  return Object.entries(settings)
    .map(([name, value]) => `,${name}=${escaped(String(value))}`)
    .join('');
}

/** The chardevs `console` and `ready` exist. `readyPort`: the name of the virtio port that gets the latter. */
export function domainDeviceArguments(domain: DomainMachine, devices: Devices, readyPort: string): string[] {
  const all = inBootOrder(devicesOf(domain, devices.macs), devices);
  const console = all.find(({ driver }) => driver === 'isa-serial');
  const ready = all.find(({ name }) => name === readyPort);
  const attached = all.flatMap((device, index) => {
    const chardev = device === console ? 'console' : device === ready ? 'ready' : null;
    const backend =
      chardev === null
        ? backendOf(device, `back${index}`, devices)
        : { args: [], device: { ...device, chardev } };
    return [...backend.args, '-device', deviceText(backend.device)];
  });
  return [
    ...chipsetArguments(domain),
    // Every load of a checkpoint would make the guest announce itself.
    ...['-global', 'migration.announce-rounds=0'],
    ...['-action', 'watchdog=pause,panic=pause'],
    ...attached,
    ...(domain.devices.some(isDisplay) ? vncArguments(devices) : []),
  ];
}

/** An empty `bootOrder` keeps the domain's own. */
function inBootOrder(all: readonly Settings[], { hardware }: Devices): readonly Settings[] {
  const order = hardware?.bootOrder ?? [];
  if (order.length === 0) return all;
  return all.map((device) => {
    const rest = Object.fromEntries(Object.entries(device).filter(([name]) => name !== 'bootindex'));
    const position = String(device['driver']).startsWith('tpm-')
      ? -1
      : order.indexOf(String(device['drive']));
    // Index 0 belongs to a kernel that is booted directly.
    return position < 0 ? rest : { ...rest, bootindex: position + 1 };
  });
}

export function chipsetArguments(domain: DomainMachine): string[] {
  return [
    ...Object.entries(domain.globals).flatMap(([name, value]) => ['-global', `${name}=${value}`]),
    ...(domain.smbios ?? []).flatMap((table) => ['-smbios', optionsOf(table).slice(1)]),
  ];
}

/** A WWN has 64 bits, so the configuration has it as text. QEMU wants a number. */
export function deviceText({ wwn, ...device }: Settings): string {
  const text = JSON.stringify(device);
  return wwn === undefined ? text : `${text.slice(0, -1)},"wwn":${BigInt(wwn)}}`;
}

/** `id`: for a back end that has no name yet. */
function backendOf(device: Settings, id: string, devices: Devices): Backend {
  if (isNic(device)) return nicBackend(device, devices);
  if ('drive' in device) return driveBackend(device, devices);
  if (isAudioCodec(device))
    return { args: ['-audiodev', `none,id=${id}`], device: { ...device, audiodev: id } };
  switch (device['driver']) {
    case 'isa-serial':
    case 'virtserialport':
    case 'virtconsole':
      return { args: ['-chardev', `null,id=${id}`], device: { ...device, chardev: id } };
    case 'virtio-vga':
      // A loaded machine kicks only the queues that have one, and a checkpoint does not hold a pending kick.
      return { args: [], device: { ...device, ioeventfd: true } };
    default:
      return { args: [], device };
  }
}

export function domainNic(device: Settings, { macs, mtu }: Layout): Settings {
  const size = device['driver'] === 'virtio-net-pci' ? { host_mtu: hostMtuOf(device, mtu) } : {};
  return { ...device, netdev: `net${macs.indexOf(String(device['mac']))}`, ...size };
}

export function domainDisk({ drive, ...device }: Settings): Settings {
  return { ...device, drive: drive!, werror: 'stop', rerror: 'stop' };
}

function nicBackend(device: Settings, devices: Devices): Backend {
  const { macs, netdevs } = devices;
  const index = macs.indexOf(String(device['mac']));
  const isVirtio = device['driver'] === 'virtio-net-pci';
  // The guest has negotiated what a host's tap offers.
  const offloads = isVirtio ? ',falcon-udp-offloads=on' : '';
  return {
    args: ['-netdev', `tap,id=net${index},${netdevs[index] ?? ''}${offloads}`],
    device: domainNic(device, devices),
  };
}

function driveBackend({ drive, ...device }: Settings, devices: Devices): Backend {
  const disk = devices.disks.find(({ name }) => name === drive);
  if (disk?.bus === 'tpm')
    return {
      args: [...diskNodeArguments(disk), ...tpmArguments(devices, disk.name)],
      device: { ...device, tpmdev: disk.name },
    };
  if (disk !== undefined)
    return {
      args: diskNodeArguments(disk),
      device: domainDisk({ ...device, drive: disk.name }),
    };
  const cdroms = devices.hardware?.cdroms ?? [];
  const index = cdroms.findIndex(({ name }) => name === drive);
  const image = cdroms[index]?.image ?? null;
  if (image === null) return { args: [], device };
  const { nodeName, args } = cdromNode(devices, image, index);
  return { args, device: { ...device, drive: nodeName, rerror: 'stop' } };
}
