/** Reads a Proxmox VE VM with that product's own defaults. Whatever is not taken or knowingly ignored is listed as dropped. */
import { bounds } from '../lib/bounds.js';
import { type Bridge, type BridgePort, parseVlans, portText, vlanMax } from '../lib/bridge-port.js';
import { type DomainMachine, isNic, qxlBytesOf, type Settings } from '../lib/domain.js';
import { tpmDisk } from '../lib/tpm-state.js';
import { normalizeMac } from '../lib/typed-values.js';
import type { Differences } from './differences.js';
import type { CommandLine } from './libvirt-command-line.js';
import { isOn, type Properties, type ProxmoxConfig } from './proxmox-config.js';
import { ProxmoxDevices, q35Board } from './proxmox-devices.js';
import { type Filtering, noteFiltering, unknownFiltering } from './proxmox-firewall.js';
import {
  assumeDerived,
  derivedFrom,
  devicesFrom,
  machineVersionIn,
  windowsVersionOf,
} from './proxmox-machine.js';
import { refuse } from './refusal.js';
import { type DiskFile, type SourceDisk, type SourceVm, vmOfImages } from './source-vm.js';
import { wholeNumber } from './xml.js';

export interface ProxmoxVm {
  readonly source: SourceVm;
  readonly machine: DomainMachine;
  /** For each CD-ROM drive; null: it is empty. */
  readonly media: readonly (DiskFile | null)[];
  /** For each NIC, its bridge and VLAN; null: it has none. */
  readonly ports: readonly (string | null)[];
  /** Its EFI disk is for OVMF's 2 MiB build. */
  readonly hasSmallFlash: boolean;
}

/** The file of a volume like `local:100/vm-100-disk-0.qcow2`; null: it is not on this host. */
export type FindVolume = (key: string, volume: string, format: string | undefined) => DiskFile | null;

/** What is known beside the configuration. */
export interface Surroundings {
  /** From `qm showcmd`. */
  readonly line?: CommandLine | null;
  /** Of the VM's hosts. */
  readonly bridges?: readonly Bridge[];
  readonly filtering?: Filtering;
}

interface Reading extends Required<Surroundings> {
  readonly config: ProxmoxConfig;
  readonly devices: ProxmoxDevices;
  readonly find: FindVolume;
  readonly differences: Differences;
}

/** Bookkeeping, and what is already on the cloud-init drive. */
const ignoredKeys =
  /^(description|digest|meta|tags|parent|protection|onboot|startup|kvm|ci\w+|ipconfig\d+|sshkeys|nameserver|searchdomain)$/;
/** They may hold the VM's data. */
const hostDevices = /^(hostpci|usb|virtiofs|parallel)\d+$|^(ivshmem|args)$/;
const guestDevices = /^(ide|sata|scsi|virtio|net|efidisk|tpmstate)\d+$/;
const hostSide = ['size', 'cache', 'aio', 'discard', 'iothread', 'backup', 'replicate', 'detect_zeroes'];
const nicModels =
  'virtio e1000 e1000e rtl8139 vmxnet3 pcnet ne2k_pci ne2k_isa i82551 i82557b i82559er e1000-82540em e1000-82544gc e1000-82545em'.split(
    ' ',
  );
const firmwareDirectory = '/usr/share/pve-edk2-firmware';

/** Errors: IMAGE_UNUSABLE. */
export function readProxmox(
  config: ProxmoxConfig,
  find: FindVolume,
  differences: Differences,
  { line = null, bridges = [], filtering = unknownFiltering }: Surroundings = {},
): ProxmoxVm {
  const value = (key: string, name?: string): string | undefined => config.get(key).main(name);
  const count = (key: string, fallback: number, name?: string): number =>
    wholeNumber(value(key, name) ?? String(fallback), key);
  if (config.has('rootfs')) refuse('the configuration is that of a container, not of a VM');
  if ((value('arch') ?? 'x86_64') !== 'x86_64')
    refuse(`the VM is for ${value('arch')}, and Falcon runs x86 guests only`);
  if (config.has('vmstate') || config.has('lock'))
    refuse('the VM is hibernated or locked; shut it down first');
  const isQ35 = (value('machine', 'type') ?? 'pc').includes('q35');
  const devices = new ProxmoxDevices(config, isQ35, machineVersionIn(config, line), differences);
  const reading = { config, find, differences, devices, line, bridges, filtering };
  const cpuModel = readCpu(value('cpu', 'cputype') ?? 'kvm64', differences);
  const derived =
    line === null ? assumeDerived(config, differences) : derivedFrom(line, cpuModel !== null, differences);
  if (line !== null) ignoreDerived(config, cpuModel !== null);
  if (isOn(value('numa'))) differences.dropped('numa');
  const rtc = isOn(value('localtime'), windowsVersionOf(config) > 0) ? 'localtime' : 'utc';
  const topology = { sockets: count('sockets', 1), cores: count('cores', 1) };
  const { media, ...drives } = readDrives(reading);
  const { ports, ...nics } = readNics(reading);
  const { hasSmallFlash, ...firmware } = readFirmware(reading, isQ35);
  const source: SourceVm = {
    ...{ ...vmOfImages([]), ...drives, ...nics, ...firmware, rtc, tpm: readTpm(reading) },
    memoryMiB: count('memory', 512, 'current'),
    cpus: count('vcpus', topology.sockets * topology.cores),
    cpuModel,
    uuid: config.get('smbios1').get('uuid') ?? null,
  };
  const machine = {
    ...{ name: value('name') ?? 'vm', ...derived, topology },
    devices: line === null ? devices.all : devicesFrom(line, devices.all, isQ35 ? q35Board() : []),
    smbios: line?.smbios ?? readSmbios(config.get('smbios1')),
  };
  if (devices.replacedDisplay !== null && qxlBytesOf(machine) === 0)
    differences.changed(`the ${devices.replacedDisplay} display adapter becomes VGA`);
  for (const what of config.unread(ignoredKeys)) {
    if (hostDevices.test(what)) differences.lost(what, what);
    else differences.dropped(what);
  }
  for (const key of config.pendingKeys.filter((one) => guestDevices.test(one) && !config.has(one)))
    differences.lost(key, `${key}, which is attached only from the next boot`, 'start and stop the VM once');
  for (const name of config.sections.filter((one) => !one.startsWith('special:')))
    differences.dropped(name === 'PENDING' ? 'the pending changes' : `the snapshot ${name}`);
  return { source, machine, media, ports, hasSmallFlash };
}

/** The command line has what these properties cause, and its reader reports what is not kept. */
function ignoreDerived(config: ProxmoxConfig, hasModel: boolean): void {
  config.get('machine').ignore('enable-s3', 'enable-s4');
  config.get('cpu').ignore('hidden', 'hv-vendor-id', ...(hasModel ? ['flags'] : []));
  config.get('vga').ignore('memory');
  config.get('rng0').ignore('max_bytes', 'period');
  for (const key of ['acpi', 'tdf']) config.get(key).main();
  readSmbios(config.get('smbios1'));
}

function readCpu(type: string, differences: Differences): string | null {
  // Of QEMU's models, those of real CPUs are capitalised.
  if (/^[A-Z][\w-]*$/.test(type)) return type;
  differences.changed(`CPU type ${type} becomes the best model that all hosts have`);
  return null;
}

function readSmbios(system: Properties): Settings[] {
  const encoding = isOn(system.get('base64')) ? 'base64' : 'utf8';
  const strings = ['manufacturer', 'product', 'version', 'serial', 'sku', 'family'].flatMap((name) => {
    const text = system.get(name);
    return text === undefined ? [] : [[name, Buffer.from(text, encoding).toString()] as const];
  });
  return strings.length === 0 ? [] : [{ type: '1', ...Object.fromEntries(strings) }];
}

/** The older form has a letter for each kind of device. */
function bootIndexOf(config: ProxmoxConfig, key: string, letter: 'c' | 'd' | 'n', nth: number): Settings {
  const [boot, disk] = [config.get('boot'), config.get('bootdisk').main()];
  const listed = boot.get('order')?.split(';').indexOf(key);
  const position =
    listed ?? (letter === 'c' && key !== (disk ?? key) ? -1 : (boot.main('legacy') ?? 'cdn').indexOf(letter));
  return position < 0 ? {} : { bootindex: 100 * (position + 1) + nth };
}

function volumeOf(drive: Properties): string {
  drive.ignore(...hostSide);
  return drive.main('file') ?? drive.get('volume') ?? 'none';
}

/** Errors: IMAGE_UNUSABLE. */
function requireFile(drive: Properties, { find }: Reading): DiskFile {
  const [{ key }, volume] = [drive, volumeOf(drive)];
  return (
    find(key, volume, drive.get('format')) ??
    refuse(
      `${key} (${volume}) is no file or active device on this host; activate or copy it, and pass --disk-file ${key}=FILE`,
    )
  );
}

function readDrives(reading: Reading): Pick<SourceVm, 'disks'> & Pick<ProxmoxVm, 'media'> {
  const { config, devices, find, differences } = reading;
  const [disks, media]: [SourceDisk[], (DiskFile | null)[]] = [[], []];
  for (const drive of ['ide', 'scsi', 'virtio', 'sata'].flatMap((bus) => config.numbered(bus))) {
    const [{ key }, volume] = [drive, volumeOf(drive)];
    if (drive.get('media') !== 'cdrom' && !/-cloudinit(\.\w+)?$/.test(volume)) {
      const bus = devices.addDrive(drive, 'hd', {
        drive: `disk${disks.length}`,
        ...bootIndexOf(config, key, 'c', disks.length),
      });
      disks.push({ name: key, bus, serial: null, file: requireFile(drive, reading) });
    } else if (media.length < bounds.guestCdromsMax) {
      devices.addDrive(drive, 'cd', {
        drive: `cdrom${media.length}`,
        ...bootIndexOf(config, key, 'd', media.length),
      });
      const file = find(key, volume, drive.get('format'));
      if (file === null && volume !== 'none')
        differences.dropped(`the medium ${volume} (--disk-file ${key}=FILE keeps it)`);
      media.push(file);
    } else if (volume === 'none') differences.dropped(`CD-ROM drive ${key}`);
    else differences.lost(key, `CD-ROM drive ${key} and its medium`);
  }
  if (disks.length === 0) refuse('the VM has no disk');
  return { disks, media };
}

/** A virtio NIC has its bridge's MTU with `mtu=1`, and since Proxmox VE 9 also without a setting. */
function mtuOf(nic: Properties, model: string, { line, bridges, differences }: Reading): number {
  const given = wholeNumber(nic.get('mtu') ?? '0', `mtu of ${nic.key}`);
  if (line !== null)
    return Number(line.devices.find((one) => isNic(one) && one['id'] === nic.key)?.['host_mtu'] ?? 0);
  if (given > 1 || model !== 'virtio') return given > 1 ? given : 0;
  const ofBridge = bridges.find(({ name }) => name === nic.get('bridge'))?.mtu ?? null;
  if (ofBridge === null) differences.assumed(`${nic.key}: its bridge has an MTU of 1500`);
  else if (ofBridge !== 1500 && given === 0)
    differences.assumed(`${nic.key} has its bridge's MTU of ${ofBridge}, as since Proxmox VE 9`);
  return ofBridge === null || ofBridge === 1500 ? 0 : ofBridge;
}

/** On a VLAN-aware bridge, a NIC with neither a tag nor trunks carries all VLANs. Errors: IMAGE_UNUSABLE. */
function portOf(nic: Properties, { bridges }: Reading): BridgePort | null {
  const [bridge, tag, listed] = [nic.get('bridge'), nic.get('tag'), nic.get('trunks')];
  if (bridge === undefined) return null;
  const vlan = tag === undefined ? null : wholeNumber(tag, `tag of ${nic.key}`);
  if (listed !== undefined)
    return {
      bridge,
      vlan,
      trunks: parseVlans(listed.split(';')) ?? refuse(`trunks of ${nic.key} must be like 10;30-39`),
    };
  const filters = bridges.some(({ name, kind }) => name === bridge && kind === 'vlan-aware');
  return { bridge, vlan, ...(filters && vlan === null && { trunks: [[2, vlanMax]] }) };
}

function readNics(reading: Reading): Pick<SourceVm, 'nics' | 'mtu'> & Pick<ProxmoxVm, 'ports'> {
  const { config, devices, differences } = reading;
  const nics = config.numbered('net').map((nic, nth) => {
    const given = nic.main('model') ?? nicModels.find((one) => nic.get(one) !== undefined) ?? '';
    const mac =
      normalizeMac(nic.get('macaddr') ?? nic.get(given) ?? '') ??
      refuse(`${nic.key} has no valid MAC address`);
    const model = /^(virtio|e1000e?|rtl8139)$/.test(given) ? given : 'e1000';
    if (model !== given) differences.changed(`${nic.key}: ${given} becomes ${model}`);
    const mtu = mtuOf(nic, model, reading);
    devices.addNic(nic, model, { mac, ...bootIndexOf(config, nic.key, 'n', nth) }, mtu);
    noteFiltering(nic, reading.filtering, differences);
    const port = portOf(nic, reading);
    return { mac, model, pci: null, mtu: mtu || 1500, port: port && portText(port) };
  });
  if (nics.length === 0 || nics.length > bounds.guestCardsMax)
    refuse(`the VM has ${nics.length} NICs, and needs 1 to ${bounds.guestCardsMax}`);
  return { nics, mtu: Math.max(...nics.map(({ mtu }) => mtu)), ports: nics.map(({ port }) => port) };
}

function readFirmware(
  reading: Reading,
  isQ35: boolean,
): Partial<SourceVm> & Pick<ProxmoxVm, 'hasSmallFlash'> {
  const { config } = reading;
  if (config.get('bios').main() !== 'ovmf') return { firmware: 'bios', hasSmallFlash: false };
  if (!config.has('efidisk0')) return { firmware: 'uefi', hasSmallFlash: false };
  const disk = config.get('efidisk0');
  // The keys are among the variables.
  disk.ignore('pre-enrolled-keys', 'ms-cert');
  const hasSmallFlash = disk.get('efitype') !== '4m';
  const secureBoot = isQ35 && !hasSmallFlash;
  const uefiCode = `${firmwareDirectory}/OVMF_CODE${hasSmallFlash ? '' : '_4M'}${secureBoot ? '.secboot' : ''}.fd`;
  return { firmware: 'uefi', uefiCode, secureBoot, hasSmallFlash, uefiVariables: requireFile(disk, reading) };
}

function readTpm(reading: Reading): SourceVm['tpm'] {
  const { config, devices, differences } = reading;
  if (!config.has('tpmstate0')) return null;
  const volume = config.get('tpmstate0');
  if (volume.get('version') !== 'v2.0') {
    differences.lost('tpm', `the TPM 1.2 in ${volumeOf(volume)} and its keys`);
    return null;
  }
  devices.all.push({ driver: 'tpm-tis', drive: tpmDisk.name });
  return { state: requireFile(volume, reading) };
}
