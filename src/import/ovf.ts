/** Reads an OVF descriptor (DMTF DSP0243), with the extensions in which VMware and VirtualBox name the firmware. */
import { statSync, truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { bounds } from '../lib/bounds.js';
import { mebibyte } from '../lib/disks.js';
import { normalizeMac } from '../lib/typed-values.js';
import type { ImportContext } from './context.js';
import type { Differences } from './differences.js';
import { OvfPackage } from './ovf-package.js';
import { refuse } from './refusal.js';
import { vmOfImages } from './source-vm.js';
import type { DiskFile, SourceDisk, SourceNic, SourceVm } from './source-vm.js';
import type { NamedFile } from './unpack.js';
import { readXml, wholeNumber } from './xml.js';
import type { XmlElement } from './xml.js';

/** ResourceType of CIM_ResourceAllocationSettingData. */
const resources = {
  cpu: ['3'],
  memory: ['4'],
  controller: ['5', '6', '20'],
  nic: ['10'],
  cdrom: ['15', '16'],
  disk: ['17', '31'],
} as const;

/** Errors: IMAGE_UNUSABLE, INTERRUPTED. */
export async function readOvf(descriptor: NamedFile, context: ImportContext): Promise<SourceVm> {
  const { differences } = context;
  const envelope = readXml(descriptor, 'an OVF descriptor');
  const system = onlySystem(envelope, descriptor.label);
  const items = hardwareItems(envelope, system, differences);
  const ofKind = (kind: keyof typeof resources): XmlElement[] =>
    items.filter((item) => (resources[kind] as readonly string[]).includes(field(item, 'ResourceType')));
  const platform = readPlatform(system, differences);

  const ovfPackage = new OvfPackage(descriptor);
  const files = referencedFiles(envelope, ovfPackage);
  await ovfPackage.verify([...files.values()], context);
  const disks = inBusOrder(ofKind('disk'), ofKind('controller')).map(({ item, bus }, index): SourceDisk => ({
    name: `disk${index}`,
    file: diskFile(item, envelope, files, context),
    bus,
    serial: null,
  }));
  if (disks.length === 0) refuse(`${descriptor.label} describes no disk`);

  const known: readonly string[] = Object.values(resources).flat();
  for (const item of items.filter((one) => !known.includes(field(one, 'ResourceType')))) {
    const what = field(item, 'ElementName') || field(item, 'Caption') || field(item, 'Description');
    const subtype = field(item, 'ResourceSubType');
    if (/vtpm$/i.test(subtype)) differences.lost('tpm', what);
    else if (/pcipassthrough$/i.test(subtype)) differences.lost('hostdev', what);
    else differences.dropped(what);
  }
  const cdroms = ofKind('cdrom').map((item, index) => ({
    name: `cdrom${index}`,
    bus: 'sata',
    path: files.get(/\/file\/(.+)$/s.exec(field(item, 'HostResource'))?.[1] ?? '')?.path ?? null,
  }));
  const [[cpu], [memory]] = [ofKind('cpu'), ofKind('memory')];
  return {
    ...vmOfImages([]),
    ...platform,
    cpus: cpu === undefined ? null : wholeNumber(field(cpu, 'VirtualQuantity'), 'the number of CPUs'),
    memoryMiB: memory === undefined ? null : Math.ceil(memoryBytes(memory) / mebibyte),
    disks,
    cdroms,
    nics: readNics(ofKind('nic'), system),
  };
}

function field(item: XmlElement, name: string): string {
  return item.child(name)?.text ?? '';
}

function onlySystem(envelope: XmlElement, label: string): XmlElement {
  const systems = (envelope.child('VirtualSystemCollection') ?? envelope).children('VirtualSystem');
  const [system] = systems;
  if (system === undefined) refuse(`${label} describes no VM`);
  if (systems.length > 1)
    refuse(`${label} describes ${systems.length} VMs; unpack it and import each one's disks`);
  return system;
}

/** An appliance may come in several sizes. The default one is taken. */
function hardwareItems(envelope: XmlElement, system: XmlElement, differences: Differences): XmlElement[] {
  const options = envelope.child('DeploymentOptionSection')?.children('Configuration') ?? [];
  const chosen = (options.find((one) => one.attribute('default') === 'true') ?? options[0])?.attribute('id');
  if (options.length > 1) differences.warning(`of ${options.length} deployment options, ${chosen} was taken`);
  const section = system.child('VirtualHardwareSection');
  const items = ['Item', 'StorageItem', 'EthernetPortItem']
    .flatMap((name) => section?.children(name) ?? [])
    .filter((item) => ['normal', null].includes(item.attribute('bound')))
    .filter(
      (item) =>
        item
          .attribute('configuration')
          ?.split(/\s+/)
          .includes(chosen ?? '') ?? true,
    );
  if (items.length > bounds.importMembersMax) refuse(`the OVF descriptor lists ${items.length} devices`);
  // A later item with the same id overrides an earlier one.
  return [...new Map(items.map((item, index) => [field(item, 'InstanceID') || `#${index}`, item])).values()];
}

function readPlatform(system: XmlElement, differences: Differences): Pick<SourceVm, 'firmware' | 'rtc'> {
  const section = system.child('OperatingSystemSection');
  const os =
    section?.attribute('osType') ??
    section?.child('OSType')?.text ??
    section?.child('Description')?.text ??
    '';
  if (/^arm-|_arm64$|aarch64/i.test(os))
    refuse(`the appliance is for ARM (${os}), and Falcon runs x86 guests only`);
  const hardware = system.child('VirtualHardwareSection');
  const settings = new Map(
    (hardware?.children('Config') ?? []).map((one) => [one.attribute('key'), one.attribute('value')]),
  );
  if (
    ['bootOptions.efiSecureBootEnabled', 'uefi.secureBoot.enabled'].some(
      (key) => settings.get(key) === 'true',
    )
  )
    differences.dropped('Secure Boot (--secure-boot turns it on, with the default keys)');
  const virtualBox = system.child('Machine')?.child('Hardware');
  const firmware = settings.get('firmware') ?? virtualBox?.child('Firmware')?.attribute('type') ?? null;
  const properties = system.children('ProductSection').flatMap((product) => product.children('Property'));
  if (properties.length > 0)
    differences.dropped(`the OVF environment, so the guest gets none of its ${properties.length} properties`);
  if ((hardware?.children('ExtraConfig').length ?? 0) > 0 || virtualBox != null)
    differences.dropped("settings specific to the old hypervisor, and the VM's UUID and UEFI variables");
  return {
    firmware: firmware === null ? null : /^efi/i.test(firmware) ? 'uefi' : 'bios',
    rtc: /^win/i.test(os) ? 'localtime' : 'utc',
  };
}

/** By id. */
function referencedFiles(envelope: XmlElement, ovfPackage: OvfPackage): Map<string, NamedFile> {
  const references = envelope.child('References')?.children('File') ?? [];
  if (references.length > bounds.importMembersMax)
    refuse(`the OVF descriptor lists ${references.length} files`);
  const entries = references.map((element) => {
    const reference = element.attribute('href') ?? '';
    if (element.attribute('chunkSize') !== null)
      refuse(`${reference} is split into chunks; join them with cat and import the result`);
    const file = ovfPackage.file(reference);
    const [found, declared] = [statSync(file.path).size, Number(element.attribute('size') ?? 0)];
    if (found < declared) refuse(`${file.label} is incomplete: it has ${found} of ${declared} bytes`);
    return [element.attribute('id') ?? '', file] as const;
  });
  return new Map(entries);
}

/** By controller, then by unit: the order in which the firmware tries them. */
function inBusOrder(
  disks: readonly XmlElement[],
  controllers: readonly XmlElement[],
): { readonly item: XmlElement; readonly bus: string }[] {
  return disks
    .map((item) => {
      const position = controllers.findIndex((one) => field(one, 'InstanceID') === field(item, 'Parent'));
      return {
        item,
        position,
        unit: Number(field(item, 'AddressOnParent')),
        bus: busOf(controllers[position]),
      };
    })
    .sort((a, b) => a.position - b.position || a.unit - b.unit);
}

function busOf(controller: XmlElement | undefined): string {
  if (controller === undefined) return 'virtio-blk';
  const [type, model] = [field(controller, 'ResourceType'), field(controller, 'ResourceSubType')];
  if (/virtio/i.test(model)) return 'virtio-scsi';
  if (/nvme/i.test(model)) return 'nvme';
  return type === '5' ? 'ide' : type === '6' ? `${model} SCSI`.trim() : 'sata';
}

function diskFile(
  item: XmlElement,
  envelope: XmlElement,
  files: ReadonlyMap<string, NamedFile>,
  { scratch }: ImportContext,
): DiskFile {
  const resource = field(item, 'HostResource');
  const [, kind, id] = /\/(disk|file)\/(.+)$/s.exec(resource) ?? [];
  const disk = envelope
    .child('DiskSection')
    ?.children('Disk')
    .find((one) => kind === 'disk' && one.attribute('diskId') === id);
  if (disk?.attribute('parentRef') != null) refuse(`the disk ${id} holds only the changes to another disk`);
  const reference = kind === 'file' ? id : disk?.attribute('fileRef');
  if (disk !== undefined && reference === null) return blankDisk(disk, scratch.folder());
  const file = files.get(reference ?? '');
  if (file === undefined) refuse(`the OVF descriptor has no file for its disk ${resource}`);
  return { ...file, format: null, companions: [...files.values()].map(({ path }) => path) };
}

/** A disk without a file starts empty. */
function blankDisk(disk: XmlElement, folder: string): DiskFile {
  const label = `the empty disk ${disk.attribute('diskId')}`;
  const count = wholeNumber(disk.attribute('capacity') ?? '', `the capacity of ${label}`);
  const bytes = count * unitBytes(disk.attribute('capacityAllocationUnits') ?? 'byte');
  const path = join(folder, 'blank');
  try {
    writeFileSync(path, '');
    truncateSync(path, bytes);
  } catch (error) {
    refuse(`${label} cannot be created with ${bytes} bytes`, error);
  }
  return { path, label, format: 'raw', companions: [], isBlank: true };
}

function memoryBytes(item: XmlElement): number {
  const count = wholeNumber(field(item, 'VirtualQuantity'), 'the size of memory');
  return count * unitBytes(field(item, 'AllocationUnits') || 'MegaBytes');
}

/** `byte * 2^20`, or the `MegaBytes` of older tools. */
function unitBytes(unit: string): number {
  const [power, base = '1', exponent = '1'] = /^bytes?(?:\s*\*\s*(\d+)(?:\^(\d+))?)?$/i.exec(unit) ?? [];
  if (power !== undefined) return Number(base) ** Number(exponent);
  const prefix = /^([kmgt])(?:i?b|[a-z]{3}bytes?)$/i.exec(unit)?.[1];
  if (prefix === undefined)
    refuse(`the OVF descriptor has the unknown unit ${JSON.stringify(unit.slice(0, 40))}`);
  return 1024 ** ('kmgt'.indexOf(prefix.toLowerCase()) + 1);
}

/** VirtualBox keeps MAC addresses in its own section. */
function readNics(items: readonly XmlElement[], system: XmlElement): SourceNic[] {
  const network = system.child('Machine')?.child('Hardware')?.child('Network');
  const adapters = network?.children('Adapter').filter((one) => one.attribute('enabled') === 'true') ?? [];
  return items.map((item, index) => {
    const model = field(item, 'ResourceSubType').toLowerCase() || 'unspecified';
    const mac = field(item, 'Address') || (adapters[index]?.attribute('MACAddress') ?? '');
    return { mac: normalizeMac(mac), model: model.startsWith('virtio') ? 'virtio' : model, pci: null };
  });
}
