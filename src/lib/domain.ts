/**
 * The machine of a VM that came from libvirt while it ran, and so must keep exactly the devices that it had.
 *
 * A domain is untrusted input. Only what the tables here list reaches QEMU, and no back end of the domain does.
 */

export type Settings = Readonly<Record<string, string | number | boolean>>;

export interface DomainMachine {
  /** In libvirt. */
  readonly name: string;
  /** The node that takes the running guest over. */
  readonly origin: string;
  /** SHA-256 of the domain's XML in the cluster's `media` directory. */
  readonly definition: string;
  readonly machineType: string;
  readonly machine: Settings;
  /** Beside the model, which is `vm.cpuModel`. */
  readonly cpu: Settings;
  readonly topology: Settings;
  readonly rtc: Settings;
  readonly globals: Settings;
  /** Each with its `driver`. `drive` is the name of one of the VM's disks or CD-ROM drives. */
  readonly devices: readonly Settings[];
}

/** By a setting's name: its values, as text. */
type Allowed = Readonly<Record<string, RegExp>>;

const count = /^\d{1,10}$/;
const flag = /^(on|off|true|false)$/;
const word = /^\w[\w.:-]{0,63}$/;
/** A comma would end the value in QEMU's options. */
const label = /^[\x20-\x2b\x2d-\x7e]{0,255}$/;

export const machineTypePattern = /^pc-(q35|i440fx)-\d{1,2}\.\d{1,2}$/;

const sections = {
  machine: { usb: /^off$/, smm: /^off$/, acpi: /^on$/, vmport: flag, hpet: /^off$/ },
  topology: { sockets: count, dies: count, cores: count, threads: count },
  rtc: { base: /^(utc|localtime)$/, driftfix: /^slew$/ },
  globals: {
    'kvm-pit.lost_tick_policy': /^(delay|discard)$/,
    'ICH9-LPC.disable_s3': count,
    'ICH9-LPC.disable_s4': count,
    'ICH9-LPC.noreboot': flag,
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

const placed = { driver: word, id: word, bus: word, addr: word, multifunction: flag };
const drive = { ...placed, drive: word, bootindex: count, serial: label, 'write-cache': flag };
const blocks = { logical_block_size: count, physical_block_size: count };
const scsi = { ...drive, channel: count, 'scsi-id': count, lun: count, device_id: label };
const nic = { ...placed, mac: word, bootindex: count, rombar: count, romfile: /^$/ };
const port = { ...placed, nr: count, name: word };

const drivers: Readonly<Record<string, Allowed>> = {
  'pcie-root-port': { ...placed, port: count, chassis: count, hotplug: flag },
  'qemu-xhci': { ...placed, p2: count, p3: count },
  'usb-tablet': { ...placed, port: word },
  'isa-serial': { ...placed, index: count },
  'virtio-serial-pci': { ...placed, max_ports: count, vectors: count },
  virtserialport: port,
  virtconsole: port,
  'virtio-blk-pci': { ...drive, ...blocks, 'num-queues': count, 'queue-size': count },
  'virtio-scsi-pci': { ...placed, num_queues: count },
  'scsi-hd': { ...scsi, ...blocks, rotation_rate: count },
  'scsi-cd': scsi,
  'ide-hd': { ...drive, rotation_rate: count },
  'ide-cd': drive,
  'virtio-net-pci': { ...nic, rx_queue_size: count },
  e1000e: nic,
  'virtio-balloon-pci': { ...placed, 'deflate-on-oom': flag, 'free-page-reporting': flag },
  'virtio-rng-pci': { ...placed, 'max-bytes': count, period: count },
  'virtio-vga': { ...placed, max_outputs: count },
  VGA: { ...placed, vgamem_mb: /^(1|2|4|8|16)$/ },
  'ich9-intel-hda': placed,
  'hda-duplex': { ...placed, cad: count },
  i6300esb: placed,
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

export function deviceObjections(device: Settings): string[] {
  const driver = String(device['driver']);
  return Object.hasOwn(drivers, driver) ? objections(device, drivers[driver]!) : ['it is not supported'];
}

export function isNic({ driver }: Settings): boolean {
  return driver === 'virtio-net-pci' || driver === 'e1000e';
}

export function isDisplay({ driver }: Settings): boolean {
  return driver === 'virtio-vga' || driver === 'VGA';
}
