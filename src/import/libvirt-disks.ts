/** The disks, the CD-ROM and the boot order of a libvirt domain. */
import { resolve } from 'node:path';

import { bounds } from '../lib/bounds.js';
import { FalconError } from '../lib/errors.js';
import { imageFormats } from '../lib/file-kinds.js';
import { quoted } from '../lib/shell.js';
import type { Differences } from './differences.js';
import { refuse } from './refusal.js';
import type { DiskFile, SourceCdrom, SourceDisk, SourceVm } from './source-vm.js';
import { wholeNumber, type XmlElement } from './xml.js';

/** Files that the operator names in place of the domain's, by target such as `vda`. */
export type DiskOverrides = ReadonlyMap<string, string>;

interface Drive {
  readonly element: XmlElement;
  /** `disk`, `lun`, `cdrom` or `floppy`. */
  readonly device: string;
  readonly target: string;
  readonly bus: string;
  readonly bootIndex: number | null;
}

const noSource = 'has no source';

/** The bus that libvirt infers from a target's name. */
const targetBuses = { vd: 'virtio', sd: 'scsi', hd: 'ide', xvd: 'xen', fd: 'fdc' } as const;

/** Errors: IMAGE_UNUSABLE, USAGE. */
export function readStorage(
  devices: XmlElement,
  os: XmlElement | null,
  overrides: DiskOverrides,
  differences: Differences,
): Pick<SourceVm, 'disks' | 'cdroms' | 'bootOrder'> {
  const elements = devices.children('disk');
  if (elements.length > bounds.importMembersMax) refuse(`the domain has ${elements.length} drives`);
  const drives = inLibvirtOrder(elements.map(readDrive));
  for (const target of overrides.keys())
    if (!drives.some((drive) => drive.target === target))
      throw new FalconError('USAGE', `--disk-file: the domain has no disk ${JSON.stringify(target)}`);
  if (!drives.some(isDisk)) refuse('the domain has no disk');
  const twice = drives.find(({ target }, index) => drives.findIndex((one) => one.target === target) < index);
  if (twice !== undefined) refuse(`the domain has two drives named ${twice.target}`);
  const booted = bootDrives(drives, os, differences);

  const disks: SourceDisk[] = [];
  const cdroms: SourceCdrom[] = [];
  for (const drive of drives) {
    const { element, device, target } = drive;
    const file = readFile(drive, overrides.get(target));
    if (isDisk(drive) && typeof file !== 'string') {
      disks.push(readDisk(drive, file, devices, differences));
      continue;
    }
    element.done();
    if (isDisk(drive) && typeof file === 'string')
      dropDisk(drive, file, drive === booted.find(isDisk), differences);
    else if (device === 'cdrom') cdroms.push(readCdrom(drive, file, devices, differences));
    else if (file === noSource) differences.dropped(`${device} drive ${target}`);
    else differences.lost(target, `${device} drive ${target} and its medium`);
  }
  const kept = [...disks, ...cdroms].map(({ name }) => name);
  return {
    disks,
    cdroms,
    bootOrder: booted.map(({ target }) => target).filter((name) => kept.includes(name)),
  };
}

/** Errors: IMAGE_UNUSABLE for the boot disk. */
function dropDisk({ target }: Drive, reason: string, boots: boolean, differences: Differences): void {
  const remedy = `copy it to a file and pass --disk-file ${quoted(`${target}=FILE`)}`;
  if (boots) refuse(`the boot disk ${target} ${reason}; ${remedy}`);
  differences.lost(target, `disk ${target} and its data, as it ${reason}`, remedy);
}

function readDrive(element: XmlElement, position: number): Drive {
  const target = element.child('target');
  const name = target?.attribute('dev') ?? `vd${String.fromCharCode(97 + (position % 26))}`;
  const inferred = Object.entries(targetBuses).find(([prefix]) => name.startsWith(prefix))?.[1] ?? 'ide';
  const order = element.child('boot')?.attribute('order') ?? null;
  element.label = `disk ${name}`;
  return {
    element,
    device: element.attribute('device') ?? 'disk',
    target: name,
    bus: target?.attribute('bus') ?? inferred,
    bootIndex: order === null ? null : wholeNumber(order, '<boot order>'),
  };
}

function isDisk({ device }: Drive): boolean {
  return device === 'disk' || device === 'lun';
}

/** Buses keep the order of their first appearance. Within a bus, `vdz` comes before `vdaa`. */
function inLibvirtOrder(drives: readonly Drive[]): Drive[] {
  const buses = [...new Set(drives.map(({ bus }) => bus))];
  return [...drives].sort(
    (a, b) =>
      buses.indexOf(a.bus) - buses.indexOf(b.bus) ||
      a.target.length - b.target.length ||
      a.target.localeCompare(b.target, 'en'),
  );
}

/** The drives that the firmware tries, in order. Always includes a disk. */
function bootDrives(drives: readonly Drive[], os: XmlElement | null, differences: Differences): Drive[] {
  const numbered = drives.filter(({ bootIndex }) => bootIndex !== null);
  const byKind = (os?.children('boot') ?? []).flatMap((boot) => {
    const kind = boot.attribute('dev');
    if (kind === 'hd') return drives.find(isDisk) ?? [];
    if (kind === 'cdrom') return drives.find(({ device }) => device === 'cdrom') ?? [];
    differences.dropped(`booting from ${kind === 'fd' ? 'floppy' : kind}`);
    return [];
  });
  const listed = [...new Set([...numbered.sort((a, b) => a.bootIndex! - b.bootIndex!), ...byKind])];
  const first = drives.find(isDisk);
  if (first === undefined || listed.some(isDisk)) return listed;
  if (listed.length > 0) differences.changed(`the boot order has no disk, so ${first.target} is added to it`);
  return [...listed, first];
}

/** Returns why not, if the disk is not a file or a block device. */
function readFile({ element }: Drive, override: string | undefined): DiskFile | string {
  const declared = element.child('driver')?.done().attribute('type') ?? null;
  const format = imageFormats.find((one) => one === declared) ?? null;
  const [source, type] = [element.child('source')?.done(), element.attribute('type') ?? 'file'];
  const companions = [...backingFiles(element), ...pathsOf(source?.child('dataStore')?.child('source'))];
  // A copy may have been converted on the way, so the domain's format does not apply to it.
  if (override !== undefined) return { path: resolve(override), label: override, format: null, companions };
  if (type === 'volume') return `is the volume ${source?.attribute('volume')} of a storage pool`;
  if (type !== 'file' && type !== 'block') return `has the type ${type}`;
  const [path] = pathsOf(source);
  if (source === undefined || path === undefined) return noSource;
  if ((source.child('encryption') ?? element.child('encryption')) !== null) return 'is encrypted';
  if (source.child('slices') !== null) return `is a slice of ${path}`;
  if (declared !== null && format === null) return `has the format ${declared}`;
  return { path, label: path, format, companions };
}

function pathsOf(source: XmlElement | null | undefined): string[] {
  const path = source?.attribute('file') ?? source?.attribute('dev') ?? '';
  return path === '' ? [] : [resolve(path)];
}

function backingFiles(element: XmlElement): string[] {
  const store = element.child('backingStore')?.done();
  return store === undefined ? [] : [...pathsOf(store.child('source')), ...backingFiles(store)];
}

function readDisk(drive: Drive, file: DiskFile, devices: XmlElement, differences: Differences): SourceDisk {
  const { element, target } = drive;
  if (drive.device === 'lun')
    differences.changed(`disk ${target}: SCSI passthrough becomes an emulated disk`);
  if (element.child('readonly') !== null) differences.changed(`disk ${target}: read-only becomes writable`);
  const bus = busOf(drive, devices);
  element.ignore('@snapshot', 'alias', 'auth', 'encryption');
  if (element.child('address')?.done().attribute('type') === 'pci')
    differences.changed(
      `disk ${target} moves to another PCI address; mounts by UUID or label are not affected`,
    );
  return { name: target, file, bus, serial: element.child('serial')?.text ?? null };
}

function busOf({ element, bus }: Drive, devices: XmlElement): string {
  if (bus === 'virtio') return 'virtio-blk';
  if (bus !== 'scsi') return bus;
  const index = Number(element.child('address')?.attribute('controller') ?? 0);
  const controllers = devices.select('controller', (one) => one.attribute('type') === 'scsi');
  const controller = controllers.find(
    (one, position) => Number(one.attribute('index') ?? position) === index,
  );
  const model = controller?.attribute('model') ?? 'lsilogic';
  return model.startsWith('virtio') ? 'virtio-scsi' : `${model} SCSI`;
}

function readCdrom(
  drive: Drive,
  file: DiskFile | string,
  devices: XmlElement,
  differences: Differences,
): SourceCdrom {
  if (typeof file === 'string' && file !== noSource)
    differences.dropped(`the medium in CD-ROM drive ${drive.target}: it ${file}`);
  return {
    name: drive.target,
    bus: busOf(drive, devices),
    path: typeof file === 'string' ? null : file.path,
  };
}
