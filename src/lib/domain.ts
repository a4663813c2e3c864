/**
 * The machine of a VM that came from libvirt or Proxmox VE. It has these devices at every boot, in its backups, and when it is handed back.
 *
 * A domain is untrusted input. Only what the tables here list reaches QEMU, and no back end of the domain does.
 */
import { mebibyte } from './disks.js';

export type Settings = Readonly<Record<string, string | number | boolean>>;

export interface DomainMachine {
  /** In libvirt. */
  readonly name: string;
  /** The node that takes the guest over from libvirt. */
  readonly origin?: string | undefined;
  /** SHA-256 of the domain's XML in the cluster's `media` directory. */
  readonly definition?: string | undefined;
  readonly machineType: string;
  readonly machine: Settings;
  /** Beside the model, which is `vm.cpuModel`. */
  readonly cpu: Settings;
  readonly topology: Settings;
  readonly rtc: Settings;
  readonly globals: Settings;
  /** Each with its `driver`. `drive` is the name of one of the VM's disks or CD-ROM drives. */
  readonly devices: readonly Settings[];
  /** One for each table, with its `type`, and for each OEM string. */
  readonly smbios?: readonly Settings[] | undefined;
  /** The devices of the disks and NICs that the VM has gained under Falcon. */
  readonly added?: readonly Settings[] | undefined;
}

/** By a setting's name: its values, as text. */
type Allowed = Readonly<Record<string, RegExp>>;

const count = /^\d{1,10}$/;
const flag = /^(on|off|true|false)$/;
const word = /^\w[\w.:-]{0,63}$/;
/** A comma would end the value in QEMU's options. */
const label = /^[\x20-\x2b\x2d-\x7e]{0,255}$/;
const prose = /^\P{Cc}{0,1024}$/u;

const sections = {
  machine: { usb: /^off$/, smm: flag, acpi: flag, vmport: flag, hpet: flag, graphics: flag },
  topology: { sockets: count, dies: count, cores: count, threads: count },
  rtc: { base: /^(utc|localtime)$/, driftfix: /^slew$/ },
  globals: {
    'kvm-pit.lost_tick_policy': /^(delay|discard)$/,
    'ICH9-LPC.disable_s3': count,
    'ICH9-LPC.disable_s4': count,
    'ICH9-LPC.noreboot': flag,
    'ICH9-LPC.acpi-pci-hotplug-with-bridge-support': flag,
    'PIIX4_PM.disable_s3': count,
    'PIIX4_PM.disable_s4': count,
  },
  cpu: {
    ...{ family: count, model: count, stepping: count, vendor: label, 'model-id': label },
    ...{ 'min-level': count, 'min-xlevel': count, 'min-xlevel2': count, 'phys-bits': count },
    ...{ 'hv-spinlocks': /^(0x[\da-f]{1,8}|\d{1,10})$/, 'hv-vendor-id': /^[\w ]{1,12}$/ },
  },
} as const satisfies Readonly<Record<string, Allowed>>;

export type Section = keyof typeof sections;
export const sectionNames = Object.keys(sections) as Section[];

function each<T>(names: string, value: T): Record<string, T> {
  return Object.fromEntries(names.split(' ').map((name) => [name, value]));
}

function powerOfTwo(least: number, most: number): RegExp {
  return new RegExp(`^(${Array.from({ length: most - least + 1 }, (_, i) => 2 ** (least + i)).join('|')})$`);
}

const smbios = {
  type: /^([0-3]|11)$/,
  ...each(
    'vendor version date release manufacturer product serial uuid sku family asset location value',
    prose,
  ),
};

const placed = { driver: word, id: word, bus: word, addr: word, multifunction: flag };
const drive = { ...placed, drive: word, bootindex: count, serial: label, 'write-cache': flag };
const blocks = each('logical_block_size physical_block_size cyls heads secs', count);
const named = { wwn: /^(0x[\da-f]{1,16}|\d{1,20})$/i, ...each('vendor product model', label) };
const scsi = { ...drive, ...named, channel: count, 'scsi-id': count, lun: count, device_id: label };
const ide = { ...drive, ...named, unit: count };
const nic = { ...placed, mac: word, ...each('bootindex rombar romsize acpi-index', count), romfile: /^$/ };
const port = { ...placed, nr: count, name: word };
const nicDrivers = ['virtio-net-pci', 'e1000e', 'e1000', 'rtl8139'];

const drivers: Readonly<Record<string, Allowed>> = {
  'pcie-root-port': { ...placed, port: count, chassis: count, hotplug: flag },
  'pci-bridge': { ...placed, chassis_nr: count },
  ...each('pcie-pci-bridge i82801b11-bridge ahci', placed),
  ...each('qemu-xhci nec-usb-xhci', { ...placed, p2: count, p3: count }),
  ...each('piix3-usb-uhci piix4-usb-uhci usb-ehci ich9-usb-ehci1 ich9-usb-ehci2', placed),
  ...each('ich9-usb-uhci1 ich9-usb-uhci2 ich9-usb-uhci3 ich9-usb-uhci4 ich9-usb-uhci5 ich9-usb-uhci6', {
    ...placed,
    masterbus: word,
    firstport: count,
  }),
  ...each('usb-tablet usb-kbd usb-mouse', { ...placed, port: word }),
  'isa-serial': { ...placed, index: count },
  'virtio-serial-pci': { ...placed, max_ports: count, vectors: count },
  virtserialport: port,
  virtconsole: port,
  'virtio-blk-pci': { ...drive, ...blocks, 'num-queues': count, 'queue-size': count, event_idx: flag },
  'virtio-scsi-pci': { ...placed, ...each('num_queues cmd_per_lun max_sectors', count) },
  'scsi-hd': { ...scsi, ...blocks, rotation_rate: count },
  'scsi-cd': scsi,
  'ide-hd': { ...ide, ...blocks, rotation_rate: count, 'bios-chs-trans': word },
  'ide-cd': ide,
  'virtio-net-pci': {
    ...nic,
    ...each('rx_queue_size tx_queue_size host_mtu vectors', count),
    ...each('mq queue_reset event_idx csum gso mrg_rxbuf host_tso4 host_tso6 host_ecn host_ufo', flag),
    ...each('guest_csum guest_tso4 guest_tso6 guest_ecn guest_ufo', flag),
    'falcon-queues': /^\d{1,2}$/,
  },
  ...each('e1000e e1000 rtl8139', nic),
  'virtio-balloon-pci': { ...placed, 'deflate-on-oom': flag, 'free-page-reporting': flag },
  'virtio-rng-pci': { ...placed, 'max-bytes': count, period: count },
  'virtio-vga': { ...placed, max_outputs: count },
  VGA: { ...placed, vgamem_mb: /^(1|2|4|8|16)$/ },
  'qxl-vga': {
    ...{
      ...placed,
      ...each('max_outputs xres yres', count),
      vgamem_mb: powerOfTwo(0, 6),
      vram64_size_mb: /^0$/,
    },
    // Together they must fit into the 256 MiB of a device state.
    ...{ ram_size: powerOfTwo(20, 27), vram_size: powerOfTwo(20, 26) },
    ...{ ram_size_mb: powerOfTwo(0, 7), vram_size_mb: powerOfTwo(0, 6) },
  },
  ...each('cirrus-vga intel-hda ich9-intel-hda i6300esb vmcoreinfo', placed),
  ...each('hda-duplex hda-micro hda-output', { ...placed, cad: count }),
  pvpanic: { ...placed, ioport: count },
  ...each('tpm-crb tpm-tis', { ...placed, drive: word }),
};

/** They have no state, or keep it where a checkpoint finds it: in MSRs, the guest's RAM or the SynIC's pages. */
const enlightenments = [
  ...['relaxed', 'vapic', 'time', 'vpindex', 'runtime', 'frequencies', 'reset', 'avic', 'ipi', 'xmm-input'],
  ...['synic', 'stimer', 'stimer-direct', 'tlbflush', 'tlbflush-ext'],
  // These matter only to a hypervisor inside the guest.
  ...['evmcs', 'emsr-bitmap', 'tlbflush-direct'],
];

const refusedFeatures: readonly (readonly [names: RegExp, why: string])[] = [
  [/^invtsc$/, 'a TSC does not stay invariant across checkpoints'],
  [/^(sgx|intel-pt|arch-lbr$)/, 'checkpoints do not carry its state'],
  [
    new RegExp(`^hv-(?!(${enlightenments.join('|')})$)`),
    'it is not one of the supported Hyper-V enlightenments',
  ],
  [/^(x-|host-|(enforce|check|migratable)$)/, 'it is a QEMU option, not a CPU feature'],
];

function objections(settings: Settings, allowed: Allowed): string[] {
  return Object.entries(settings)
    .filter(([name, value]) => !Object.hasOwn(allowed, name) || !allowed[name]!.test(String(value)))
    .map(([name, value]) => `${name}=${value} is not supported`);
}

/** What keeps these settings from QEMU's command line. */
export function sectionObjections(section: Section, settings: Settings): string[] {
  if (section !== 'cpu') return objections(settings, sections[section]);
  return Object.entries(settings).flatMap(([name, value]) => {
    const isFeature = /^[a-z0-9][a-z0-9.-]{0,63}$/.test(name) && (value === 'on' || value === 'off');
    if (!isFeature) return objections({ [name]: value }, sections.cpu);
    const why = refusedFeatures.find(([names]) => names.test(name))?.[1];
    return value === 'on' && why !== undefined ? [`${name} is not supported (${why})`] : [];
  });
}

export const driverNames: readonly string[] = Object.keys(drivers);

export function deviceObjections(device: Settings): string[] {
  const driver = String(device['driver']);
  return Object.hasOwn(drivers, driver) ? objections(device, drivers[driver]!) : ['it is not supported'];
}

export function smbiosObjections(table: Settings): string[] {
  return objections(table, smbios);
}

export function isNic({ driver }: Settings): boolean {
  return nicDrivers.includes(String(driver));
}

export function isAudioCodec({ driver }: Settings): boolean {
  return String(driver).startsWith('hda-');
}

export function isDisplay({ driver }: Settings): boolean {
  return ['virtio-vga', 'VGA', 'cirrus-vga', 'qxl-vga'].includes(String(driver));
}

/** The most memory that a QXL display of the machine can have; 0: it has no such display. */
export function qxlBytesOf({ devices }: Pick<DomainMachine, 'devices'>): number {
  const qxl = devices.find(({ driver }) => driver === 'qxl-vga');
  if (qxl === undefined) return 0;
  const bytesOf = (name: string): number =>
    qxl[`${name}_mb`] === undefined
      ? Number(qxl[name] ?? 64 * mebibyte)
      : Number(qxl[`${name}_mb`]) * mebibyte;
  // QEMU makes the first region at least twice as large as the frame buffer.
  return Math.max(bytesOf('ram_size'), 2 * Number(qxl['vgamem_mb'] ?? 16) * mebibyte) + bytesOf('vram_size');
}

/** A setting of `-device DRIVER,NAME=TEXT`, with the type that QEMU expects in JSON. */
export function typedSetting(driver: string, name: string, text: string): Settings[string] {
  const allowed = Object.hasOwn(drivers, driver) ? drivers[driver]![name] : undefined;
  // `write-cache` also has the value `auto`, and so is no boolean.
  if (allowed === flag && name !== 'write-cache') return text === 'on' || text === 'true';
  return (allowed === count || /(_mb|_size)$/.test(name)) && /^(\d+|0x[\da-f]+)$/.test(text)
    ? Number(text)
    : text;
}

/** Those of the VM as it is now. `macs`: of the NICs that it still has. */
export function devicesOf({ devices, added = [] }: DomainMachine, macs: readonly string[]): Settings[] {
  return [...devices, ...added].filter((device) => !isNic(device) || macs.includes(String(device['mac'])));
}

/** The MTU that a virtio NIC advertises; 0: none. An earlier release has not noted it for each NIC. */
export function hostMtuOf(nic: Settings, vmMtu: number): number {
  return Number(nic['host_mtu'] ?? (vmMtu === 1500 ? 0 : vmMtu));
}

/** The settings of a virtio NIC with so many queue pairs. Each queue has an interrupt, as have its control queue and its configuration. */
export function queuesOf(pairs: number): Settings {
  return pairs > 1 ? { mq: true, vectors: 2 * pairs + 2, 'falcon-queues': pairs } : {};
}

/** Another number of vCPUs than the domain had becomes the cores of one socket, since Windows limits the sockets. */
export function topologyOf({ topology }: DomainMachine, cpus: number): Settings {
  const product = Object.values(topology).reduce<number>((all, one) => all * Number(one), 1);
  return product === cpus ? topology : { sockets: 1, cores: cpus, threads: 1 };
}

/** For another CPU model. Enlightenments, and whether KVM is hidden, suit any. */
export function withoutCpuFeatures<T extends Pick<DomainMachine, 'cpu'>>(domain: T): T {
  const kept = Object.entries(domain.cpu).filter(([name]) => /^(hv-|kvm$)/.test(name));
  return { ...domain, cpu: Object.fromEntries(kept) };
}
