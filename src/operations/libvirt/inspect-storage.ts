/** Finds the data of a domain's drives, and what of it cannot be copied. Nothing here changes the domain. */
import { statSync } from 'node:fs';

import { whyNoSockets } from '../../adapters/libvirt/domain-sockets.js';
import {
  aliasOf,
  attributeOf,
  childrenOf,
  DomainXml,
  type Element,
  remove,
  removeChildren,
  sourceOf,
  targetOf,
} from '../../adapters/libvirt/domain-xml.js';
import { type DomainDisk, findDisks } from '../../adapters/libvirt/mirrors.js';
import type { Domain } from '../../adapters/libvirt/virsh.js';
import { peekImage } from '../../import/qemu-image.js';
import type { DiskFile } from '../../import/source-vm.js';
import { mebibyte } from '../../lib/disks.js';
import { imageFormats } from '../../lib/file-kinds.js';
import { quoted } from '../../lib/shell.js';
import { byReboot, type Findings } from '../create/findings.js';
import { nameOf } from './fit-domain.js';

export interface PlannedDisk {
  readonly target: string;
  /** Its file, device or network source. */
  readonly label: string;
  readonly sizeMiB: number;
  /** The domain's QEMU mirrors it, or it is a file that is read after the shutdown. */
  readonly from: DomainDisk | DiskFile;
}

export interface Storage {
  readonly disks: readonly PlannedDisk[];
  /** The files in the CD-ROM drives, by target. */
  readonly media: ReadonlyMap<string, string>;
}

/** Removes from `xml` what is not copied. */
export async function inspectStorage(domain: Domain, xml: DomainXml, findings: Findings): Promise<Storage> {
  const name = quoted(xml.find('name')?.textContent ?? '');
  const nodeOf = (await domain.state()) === 'off' ? null : await runningDisks(domain);
  const disks: PlannedDisk[] = [];
  for (const disk of xml.disks) {
    const [target, path] = [targetOf(disk), await pathOf(domain, disk)];
    const label = path ?? sourceOf(disk);
    const mirrored = findings.reboots && findings.accepts(target) ? undefined : nodeOf?.(disk);
    const from = (findings.reboots ? fileOf(disk, path) : undefined) ?? mirrored;
    if (from === undefined) {
      if (!findings.reboots)
        findings.obstacles.push({ what: `QEMU does not list ${nameOf(disk)}`, remedy: byReboot });
      else
        findings.differences.lost(
          target,
          `${nameOf(disk)} and its data, as ${label} is no plain image on this host`,
          'start the domain, so that its QEMU can copy the disk',
        );
      remove(disk);
      continue;
    }
    if (uses(disk, 'encryption'))
      findings.differences.lost('encryption', `the <encryption> of ${nameOf(disk)}`);
    const sizeMiB = Math.ceil(from.bytes / mebibyte);
    if (from.bytes % mebibyte !== 0)
      findings.unsupported(
        `the size of ${nameOf(disk)}, which is not a whole number of MiB,`,
        `${sizeMiB} MiB`,
        `virsh blockresize ${name} ${target} ${sizeMiB}MiB`,
      );
    disks.push({ target, label, sizeMiB, from });
  }
  const unreachable = disks.some(({ from }) => 'node' in from) ? await whyNoSockets(domain) : null;
  if (unreachable !== null)
    findings.obstacles.push({
      what: unreachable,
      remedy: findings.reboots ? 'upgrade libvirt, or move the disks into files' : byReboot,
    });
  const media = new Map<string, string>();
  for (const cdrom of xml.cdroms.filter((one) => sourceOf(one) !== '')) {
    const path = await pathOf(domain, cdrom);
    const file = path === null ? undefined : statSync(path, { throwIfNoEntry: false });
    if (file?.isFile() === true && file.size > 0 && formatOf(cdrom) === 'raw') {
      media.set(targetOf(cdrom), path!);
      continue;
    }
    const eject = `virsh change-media ${name} ${targetOf(cdrom)} --eject --live`;
    findings.unsupported(`the medium in ${nameOf(cdrom)}, which is no raw file on this host,`, 'none', eject);
    removeChildren(cdrom, 'source', 'auth', 'backingStore');
    cdrom.setAttribute('type', 'file');
  }
  return { disks, media };
}

/** By target, since a disk that the plan moves to another bus has another alias there. */
async function runningDisks(domain: Domain): Promise<(disk: Element) => DomainDisk | undefined> {
  const live = new DomainXml(await domain.xml('live'));
  const nodeOf = await findDisks(domain);
  return (disk) => {
    const drive = live.drive(targetOf(disk));
    // The definition for the next boot may have another disk at that target.
    return drive !== undefined && sourceOf(drive) === sourceOf(disk) ? nodeOf(aliasOf(drive)) : undefined;
  };
}

/** A running domain has a second definition, for its next boot. `other`: the one that Falcon does not take. */
export function compareDefinitions(taken: DomainXml, other: DomainXml, findings: Findings): void {
  const when = findings.reboots ? 'only until the next boot' : 'only from the next boot';
  const otherwise = findings.reboots ? 'add it with virsh edit' : byReboot;
  const sources = taken.disks.map(sourceOf);
  for (const disk of other.disks.filter((one) => !sources.includes(sourceOf(one))))
    findings.differences.lost(
      targetOf(disk),
      `${nameOf(disk)} (${sourceOf(disk)}), which is attached ${when}`,
      otherwise,
    );
  const nics = taken.devices('interface').map(nameOf);
  for (const nic of other.devices('interface').map(nameOf))
    if (!nics.includes(nic)) findings.differences.lost('nic', `${nic}, which is attached ${when}`, otherwise);
}

/** null: it has none on this host. */
async function pathOf({ libvirt }: Domain, drive: Element): Promise<string | null> {
  const source = (name: string): string | null => attributeOf(drive, 'source', name);
  const [pool, volume] = [source('pool'), source('volume')];
  const path =
    pool === null || volume === null
      ? (source('file') ?? source('dev'))
      : await libvirt.run(['vol-path', '--pool', pool, '--vol', volume]).catch(() => null);
  return path?.startsWith('/') === true ? path : null;
}

function formatOf(drive: Element): string {
  return attributeOf(drive, 'driver', 'type') ?? 'raw';
}

function uses(disk: Element, name: string): boolean {
  return [disk, ...childrenOf(disk, 'source')].some((parent) => childrenOf(parent, name).length > 0);
}

/** With the backing files that libvirt would open too. */
function fileOf(disk: Element, path: string | null): (DiskFile & { readonly bytes: number }) | undefined {
  const format = imageFormats.find((one) => one === formatOf(disk));
  if (path === null || format === undefined || uses(disk, 'encryption') || uses(disk, 'slices'))
    return undefined;
  const found = peekImage(path, format);
  return found === null ? undefined : { path, label: path, format, ...found };
}
