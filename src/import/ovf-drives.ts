/** The disks, the CD-ROM drives and the boot order of an OVF descriptor, and the files that hold their data. */
import { statSync, truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { bounds } from '../lib/bounds.js';
import type { ImportContext } from './context.js';
import type { Differences } from './differences.js';
import { isTrue, type OvfItem } from './ovf-items.js';
import type { OvfPackage } from './ovf-package.js';
import { refuse } from './refusal.js';
import type { DiskFile, SourceCdrom, SourceDisk, SourceVm } from './source-vm.js';
import { decompress, type NamedFile } from './unpack.js';
import { wholeNumber, type XmlElement } from './xml.js';

interface ReferencedFile extends DiskFile {
  readonly id: string;
  readonly isCompressed: boolean;
}

/** What a device's HostResource names. A disk without a file starts empty. */
interface Backing {
  readonly disk: XmlElement | undefined;
  readonly file: ReferencedFile | undefined;
}

/** oVirt's attribute `disk-interface`. */
const diskInterfaces = new Map([
  ['virtio', 'virtio-blk'],
  ['virtio_scsi', 'virtio-scsi'],
]);

/** The sections References and DiskSection. It remembers what the devices have claimed. */
export class OvfStorage {
  readonly files: readonly ReferencedFile[];
  private readonly disks: readonly XmlElement[];
  private readonly claimed = new Set<XmlElement | ReferencedFile | undefined>();

  /** Errors: IMAGE_UNUSABLE. */
  constructor(envelope: XmlElement, ovfPackage: OvfPackage) {
    const listed = (section: string, name: string): XmlElement[] => {
      const elements = envelope.children(section).flatMap((one) => one.children(name));
      if (elements.length > bounds.importMembersMax)
        refuse(`the OVF descriptor lists ${elements.length} ${name.toLowerCase()}s`);
      return elements;
    };
    const files = listed('References', 'File').map((element) => referencedFile(element, ovfPackage));
    const companions = files.map(({ path }) => path);
    this.files = files.map((file) => ({ ...file, format: null, companions }));
    this.disks = listed('DiskSection', 'Disk');
    const ids = [this.files.map(({ id }) => id), this.disks.map((disk) => disk.attribute('diskId') ?? '')];
    const twice = ids.flatMap((all) => all.filter((id, index) => all.indexOf(id) < index)).at(0);
    if (twice !== undefined)
      refuse(`the OVF descriptor has two disks or files with the id ${JSON.stringify(twice)}`);
  }

  claim(item: OvfItem): Backing {
    const [, kind, id] = /(?:^|[/:])(disk|file)\/(.+)$/s.exec(item.field('HostResource')) ?? [];
    const disk = this.disks.find((one) => kind === 'disk' && one.attribute('diskId') === id);
    const file =
      disk === undefined ? this.files.find((one) => kind === 'file' && one.id === id) : this.fileOf(disk);
    this.claimed.add(disk).add(file);
    return { disk, file };
  }

  /** Notes the disks that no device has claimed, and returns such files. */
  unclaimed(differences: Differences): DiskFile[] {
    for (const disk of this.disks.filter((one) => !this.claimed.has(one))) {
      const [id, file] = [disk.attribute('diskId') ?? '', this.fileOf(disk)];
      const what = `the disk ${id}, which no device of the OVF descriptor has`;
      if (file === undefined) differences.dropped(what);
      else differences.lost(lossName(id), what, `add a device for ${file.label}`);
      this.claimed.add(file);
    }
    return this.files.filter((file) => !this.claimed.has(file));
  }

  private fileOf(disk: XmlElement): ReferencedFile | undefined {
    return this.files.find(({ id }) => id === disk.attribute('fileRef'));
  }
}

/** `--drop` takes a list with commas. */
export function lossName(id: string): string {
  return id.replaceAll(/[^\w.-]/g, '_') || 'disk';
}

export interface DriveSources {
  readonly items: readonly OvfItem[];
  readonly storage: OvfStorage;
  /** The ids of devices, from VMware's BootOrderSection. */
  readonly bootIds: readonly string[];
}

/** Errors: IMAGE_UNUSABLE, DISK_FAILED, INTERRUPTED. */
export async function readDrives(
  { items, storage, bootIds }: DriveSources,
  context: ImportContext,
): Promise<Pick<SourceVm, 'disks' | 'cdroms' | 'bootOrder'>> {
  const controllers = items.filter(({ kind }) => kind === 'controller').map((one) => one.done());
  // oVirt's boot disk, then by controller and unit: the order in which the guest finds them.
  const placed = items
    .filter(({ kind }) => kind === 'disk')
    .map((item) => {
      const backing = storage.claim(item);
      const position = controllers.findIndex(({ id }) => id !== '' && id === item.field('Parent'));
      const unit = Number(item.field('AddressOnParent'));
      return { item, backing, position, unit, boots: isTrue(backing.disk?.attribute('boot')) };
    })
    .sort((a, b) => Number(b.boots) - Number(a.boots) || a.position - b.position || a.unit - b.unit);
  const disks = placed.map(({ item, backing, position }, index) =>
    readDisk(`disk${index}`, { item, controller: controllers[position], ...backing }, context),
  );
  const drives = items.filter(({ kind }) => kind === 'cdrom');
  const cdroms: SourceCdrom[] = [];
  for (const item of drives) cdroms.push(await readCdrom(`cdrom${cdroms.length}`, item, storage, context));
  const names = new Map([
    ...placed.map(({ item }, index) => [item, disks[index]!.name] as const),
    ...drives.map((item, index) => [item, cdroms[index]!.name] as const),
  ]);
  const rank = (item: OvfItem): number => Number(item.field('BootOrder'));
  const booted = new Set([
    ...placed.filter(({ boots }) => boots).map(({ item }) => item),
    ...bootIds.flatMap((id) => items.find((item) => item.id === id) ?? []),
    ...items.filter((item) => rank(item) > 0).sort((a, b) => rank(a) - rank(b)),
  ]);
  for (const item of booted) if (!names.has(item)) context.differences.dropped(`booting from ${item.name}`);
  const bootOrder = [...booted].flatMap((item) => names.get(item) ?? []);
  if (bootOrder.length > 0 && !disks.some(({ name }) => bootOrder.includes(name))) bootOrder.push('disk0');
  return { disks, cdroms, bootOrder };
}

/** `byte * 2^20`, or the `MegaBytes` of older tools. Errors: IMAGE_UNUSABLE. */
export function unitBytes(unit: string): number {
  const [power, base = '1', exponent = '1'] = /^bytes?(?:\s*\*\s*(\d+)(?:\^(\d+))?)?$/i.exec(unit) ?? [];
  if (power !== undefined) return Number(base) ** Number(exponent);
  const prefix = /^([kmgt])(?:i?b|[a-z]{3}bytes?)$/i.exec(unit)?.[1];
  if (prefix === undefined)
    refuse(`the OVF descriptor has the unknown unit ${JSON.stringify(unit.slice(0, 40))}`);
  return 1024 ** ('kmgt'.indexOf(prefix.toLowerCase()) + 1);
}

function referencedFile(
  element: XmlElement,
  ovfPackage: OvfPackage,
): NamedFile & Pick<ReferencedFile, 'id' | 'isCompressed'> {
  const reference = element.attribute('href') ?? '';
  if (element.attribute('chunkSize') !== null)
    refuse(`${reference} is split into chunks; join them with cat and import the result`);
  const file = ovfPackage.file(reference);
  const [found, declared] = [statSync(file.path).size, Number(element.attribute('size') ?? 0)];
  if (found < declared) refuse(`${file.label} is incomplete: it has ${found} of ${declared} bytes`);
  return {
    ...file,
    id: element.attribute('id') ?? '',
    isCompressed: element.attribute('compression') === 'gzip',
  };
}

function readDisk(
  name: string,
  {
    item,
    controller,
    disk,
    file,
  }: Backing & { readonly item: OvfItem; readonly controller: OvfItem | undefined },
  { scratch, differences }: ImportContext,
): SourceDisk {
  // oVirt writes an empty parentRef for every disk.
  if ((disk?.attribute('parentRef') ?? '') !== '')
    refuse(`the disk ${disk?.attribute('diskId')} holds only the changes to another disk`);
  const isBlank = disk !== undefined && (disk.attribute('fileRef') ?? '') === '';
  if (file === undefined && !isBlank)
    refuse(`the OVF descriptor has no file for its disk ${item.field('HostResource')}`);
  if (isTrue(item.field('IsReadOnly'))) differences.changed(`disk ${name}: read-only becomes writable`);
  if (item.field('IsPlugged') === 'false') differences.changed(`disk ${name} was unplugged, and is attached`);
  const bus = disk?.attribute('disk-interface')?.toLowerCase();
  return {
    name,
    file: file ?? blankDisk(disk!, scratch.folder()),
    bus: bus === undefined ? busOf(controller) : (diskInterfaces.get(bus) ?? bus),
    // oVirt gives the guest a disk's id as its serial.
    serial: bus === undefined ? null : (disk?.attribute('diskId') ?? null),
  };
}

function busOf(controller: OvfItem | undefined): string {
  if (controller === undefined) return 'virtio-blk';
  const [type, model] = [controller.field('ResourceType'), controller.field('ResourceSubType')];
  if (/virtio/i.test(model)) return 'virtio-scsi';
  if (/nvme/i.test(model)) return 'nvme';
  return type === '5' ? 'ide' : type === '6' ? `${model} SCSI`.trim() : 'sata';
}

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

async function readCdrom(
  name: string,
  item: OvfItem,
  storage: OvfStorage,
  { scratch, progress, differences }: ImportContext,
): Promise<SourceCdrom> {
  const { file } = storage.claim(item.done());
  const resource = item.field('HostResource');
  if (file === undefined && resource !== '')
    differences.dropped(`the medium in CD-ROM drive ${name}: the package has no ${resource}`);
  const medium =
    file?.isCompressed === true ? await decompress(file, 'gzip', scratch.folder(), progress) : file;
  return { name, bus: 'sata', path: medium?.path ?? null };
}
