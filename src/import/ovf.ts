/**
 * Reads an OVF descriptor (DMTF DSP0243), with the extensions of VMware, VirtualBox and oVirt.
 * Whatever the readers do not take or knowingly ignore is listed as dropped.
 */
import { basename } from 'node:path';

import { mebibyte } from '../lib/disks.js';
import type { ImportContext } from './context.js';
import type { Differences } from './differences.js';
import { lossName, OvfStorage, readDrives, unitBytes } from './ovf-drives.js';
import { isTrue, type ItemKind, type OvfItem, readItems } from './ovf-items.js';
import { readNics } from './ovf-nics.js';
import { OvfPackage } from './ovf-package.js';
import { refuse } from './refusal.js';
import { type DiskFile, type SourceVm, vmOfImages } from './source-vm.js';
import type { NamedFile } from './unpack.js';
import { readXml, wholeNumber, type XmlElement } from './xml.js';

export interface OvfVm {
  readonly vm: SourceVm;
  /** The package's files that no device has. One may still be an extent or a backing file of a disk. */
  readonly unclaimed: readonly DiskFile[];
}

type Platform = Pick<SourceVm, 'firmware' | 'machine' | 'secureBoot' | 'uuid' | 'rtc'>;

/** Texts for people, and oVirt's records of the VM's history. */
const bookkeeping = new Set([
  ...[
    'Info',
    'Name',
    'Description',
    'Comment',
    'AnnotationSection',
    'EulaSection',
    'NetworkSection',
    'Strings',
  ],
  ...[
    'CreationDate',
    'ExportDate',
    'BootTime',
    'StopTime',
    'Downtime',
    'Generation',
    'CreatedByUserId',
    'Origin',
  ],
  ...['TemplateId', 'OriginalTemplateId', 'OriginalTemplateName', 'IsInitilized', 'app_list', 'quota_id'],
]);

/** By oVirt's BiosType. */
const biosTypes: readonly Partial<Platform>[] = [
  { machine: 'pc', firmware: 'bios' },
  { machine: 'q35', firmware: 'bios' },
  { machine: 'q35', firmware: 'uefi' },
  { machine: 'q35', firmware: 'uefi', secureBoot: true },
];

/** oVirt's types of devices that every VM gets as it needs them. */
const builtIn = /^(rng|controller)$/;

const tpmKeys = 'the TPM: a disk whose key it holds (BitLocker, Clevis) will ask for its recovery key';

/** Errors: IMAGE_UNUSABLE, DISK_FAILED, INTERRUPTED. */
export async function readOvf(descriptor: NamedFile, context: ImportContext): Promise<OvfVm> {
  const { differences } = context;
  const envelope = readXml(descriptor, 'an OVF descriptor');
  const system = onlySystem(envelope, descriptor.label);
  const hardware = system.child('VirtualHardwareSection');
  const virtualBox = system.child('Machine')?.child('Hardware') ?? null;
  const { items, optional } = readItems(envelope, hardware, differences);
  const ofKind = (kind: ItemKind): OvfItem[] => items.filter((item) => item.kind === kind);
  const platform = readPlatform(system, differences);

  const ovfPackage = new OvfPackage(descriptor);
  const storage = new OvfStorage(envelope, ovfPackage);
  await ovfPackage.verify(storage.files, context);
  const bootIds = system.children('BootOrderSection').flatMap((one) => one.attribute('instanceId') ?? []);
  const drives = await readDrives({ items, storage, bootIds }, context);
  if (drives.disks.length === 0) refuse(`${descriptor.label} describes no disk`);
  for (const item of optional) storage.claim(item);
  for (const item of ofKind('other')) dropItem(item.done(), storage, differences);
  if (!/^(none)?$/i.test(virtualBox?.child('TrustedPlatformModule')?.attribute('type') ?? ''))
    differences.lost('tpm', tpmKeys);
  const [cpu, memory] = [lastOf(ofKind('cpu'), differences), lastOf(ofKind('memory'), differences)];
  const vm = {
    ...{ ...vmOfImages([]), ...platform, ...drives },
    cpus: cpu === undefined ? null : cpuCount(cpu),
    memoryMiB: memory === undefined ? null : Math.ceil(memoryBytes(memory) / mebibyte),
    nics: readNics(ofKind('nic'), virtualBox, differences),
  };
  const unclaimed = storage.unclaimed(differences);
  noteUnread(envelope, differences);
  return { vm, unclaimed };
}

/** For a file of `unclaimed` that is no part of a disk. VMware also exports a BIOS's settings as nvram. */
export function dropFile({ path, label }: NamedFile, { firmware }: SourceVm, differences: Differences): void {
  if (firmware === 'uefi' && /nvram/i.test(basename(path)))
    differences.lost('nvram', `its UEFI variables, as ${label} is in the old hypervisor's format`);
  else differences.dropped(`${label}, which no device has`);
}

function onlySystem(envelope: XmlElement, label: string): XmlElement {
  const within = (parent: XmlElement): XmlElement[] => [
    ...parent.children('VirtualSystem'),
    ...parent.children('VirtualSystemCollection').flatMap(within),
  ];
  const systems = within(envelope);
  const [system] = systems;
  if (system === undefined) refuse(`${label} describes no VM`);
  if (systems.length > 1)
    refuse(`${label} describes ${systems.length} VMs; unpack it and import each one's disks`);
  return system;
}

function readPlatform(system: XmlElement, differences: Differences): Platform {
  const section = system.child('OperatingSystemSection')?.done();
  const os =
    section?.attribute('osType') ??
    section?.child('OSType')?.text ??
    section?.child('Description')?.text ??
    '';
  if (/^arm-|_arm64$|aarch64/i.test(os))
    refuse(`the appliance is for ARM (${os}), and Falcon runs x86 guests only`);
  const hardware = system.child('VirtualHardwareSection');
  const setting = (key: string): string | null =>
    ['Config', 'ExtraConfig']
      .flatMap((name) => hardware?.select(name, (one) => one.attribute('key') === key) ?? [])
      .at(-1)
      ?.attribute('value') ?? null;
  if (['bootOptions.efiSecureBootEnabled', 'uefi.secureBoot.enabled'].map(setting).some(isTrue))
    differences.dropped('Secure Boot (--secure-boot turns it on, with the default keys)');
  const firmware =
    setting('firmware') ??
    system.child('Machine')?.child('Hardware')?.child('Firmware')?.attribute('type') ??
    null;
  const properties = system.children('ProductSection').flatMap((one) => one.done().children('Property'));
  if (properties.length > 0)
    differences.dropped(`the OVF environment, so the guest gets none of its ${properties.length} properties`);
  const isOvirt = /^ENGINE\b/.test(hardware?.child('System')?.done().child('VirtualSystemType')?.text ?? '');
  const id = system.attribute('id')?.toLowerCase() ?? '';
  const [biosType, machine] = [
    system.child('BiosType')?.text ?? '',
    system.child('CustomEmulatedMachine')?.text ?? '',
  ];
  return {
    ...{ machine: null, secureBoot: false },
    firmware: firmware === null ? null : /^efi/i.test(firmware) ? 'uefi' : 'bios',
    ...(/^\d$/.test(biosType) && biosTypes[Number(biosType)]),
    ...(machine !== '' && { machine }),
    uuid: isOvirt && /^[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}$/.test(id) ? id : null,
    rtc: /^win/i.test(os) ? 'localtime' : 'utc',
  };
}

/** A device that Falcon lacks. oVirt names its kind in Type and Device, and VMware in the subtype. */
function dropItem(item: OvfItem, storage: OvfStorage, differences: Differences): void {
  const kinds = ['ResourceSubType', 'Type', 'Device'].map((name) => item.field(name));
  const is = (pattern: RegExp): boolean => kinds.some((kind) => pattern.test(kind));
  const { file } = storage.claim(item);
  if (is(/tpm$/i)) differences.lost('tpm', tpmKeys);
  else if (is(/pcipassthrough$|^hostdev$/i)) differences.lost('hostdev', item.name);
  else if (file !== undefined) {
    const name = /nvram/i.test(basename(file.path)) ? 'nvram' : lossName(file.id);
    differences.lost(name, `${item.name} and its data in ${file.label}`);
  } else if (!is(builtIn)) differences.dropped(item.name);
}

function lastOf(items: readonly OvfItem[], differences: Differences): OvfItem | undefined {
  for (const item of items.slice(0, -1))
    differences.dropped(`${item.done().name}, which a later item replaces`);
  return items.at(-1);
}

/** Older releases of oVirt write only the topology. */
function cpuCount(item: OvfItem): number {
  const what = 'the number of CPUs';
  const [quantity, sockets] = [item.field('VirtualQuantity'), item.field('num_of_sockets')];
  if (quantity !== '' || sockets === '') return wholeNumber(quantity, what);
  const factors = [sockets, item.field('cpu_per_socket') || '1', item.field('threads_per_cpu') || '1'];
  return factors.reduce((product, factor) => product * wholeNumber(factor, what), 1);
}

function memoryBytes(item: OvfItem): number {
  const count = wholeNumber(item.field('VirtualQuantity'), 'the size of memory');
  return count * unitBytes(item.field('AllocationUnits') || 'MegaBytes');
}

/** Only by name, since a value may be a password. */
function noteUnread(envelope: XmlElement, differences: Differences): void {
  const names = envelope
    .unreadElements()
    .filter(({ name, isEmpty }) => !isEmpty && !bookkeeping.has(name))
    .map((element) => element.attribute('key') ?? element.name);
  if (names.length > 0)
    differences.dropped(`settings of the old hypervisor: ${[...new Set(names)].join(', ')}`);
}
