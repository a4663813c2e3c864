/** What can be restored of a damaged backup. Every byte that may differ from what was backed up is reported as doubtful. */
import { readdirSync, truncateSync, writeFileSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';

import { clusterBytes, type Range } from '../../adapters/archive/archive-filter.js';
import { appendRange, type DamagedLayer, doubtfulRanges } from '../../adapters/archive/qcow2-chain.js';
import { Qcow2Disk } from '../../adapters/archive/qcow2-disk.js';
import { backingOf, type Geometry, Qcow2Layer } from '../../adapters/archive/qcow2-layer.js';
import {
  type BackupManifest,
  type BackupPart,
  type ManifestFile,
  partsOf,
} from '../../api/archive/manifest.js';
import { bounds } from '../../lib/bounds.js';
import { asFalconError } from '../../lib/errors.js';
import { onExit } from '../../lib/on-exit.js';
import { orNull } from '../../lib/optional-file.js';
import { formatBytes } from '../../lib/units.js';
import { checksumFault, type ExpectedFile } from './archive-files.js';
import { partDigest, partRanges, unlessUnreadable } from './digests.js';
import { readChecks } from './point-records.js';
import { manifestOf, pointOfName } from './points.js';
import {
  type DiskTarget,
  isIntact,
  type Reader,
  type RestoreSource,
  sizeFaultAt,
  stepOf,
  writeQcow2,
  writeRaw,
} from './restore-source.js';

export interface Doubt {
  /** Such as `disk system` or `kernel`. */
  readonly part: string;
  readonly why: string;
  /** Of a disk, in bytes. */
  readonly ranges?: readonly Range[];
}

export interface SalvagedSource extends RestoreSource {
  /** Complete once the disks are written. */
  readonly doubts: readonly Doubt[];
}

interface Examined {
  /** Where to read the file; null: it is missing. */
  readonly source: string | null;
  readonly fault: string | null;
  readonly damaged: readonly Range[];
}

const everything: readonly Range[] = [{ start: 0, length: Infinity }];

/** Errors: BACKUP_INVALID if no manifest describes the VM, INTERRUPTED. */
export async function salvagedSource(reader: Reader): Promise<SalvagedSource> {
  const salvage = new Salvage(reader);
  await salvage.findAttachments();
  return salvage;
}

class Salvage implements SalvagedSource {
  manifest: BackupManifest;
  readonly doubts: Doubt[] = [];
  private readonly reader: Reader;
  /** The first images of the repository's points, by their names. */
  private readonly points: readonly string[];
  private readonly attachments = new Map<string, string | null>();

  constructor(reader: Reader) {
    const { file, opened } = reader;
    const names = pointOfName(basename(file)) === null ? [] : readdirSync(dirname(file)).sort();
    this.reader = reader;
    this.points = [...new Set(names.flatMap((name) => pointOfName(name) ?? []))].map((name) =>
      join(dirname(file), name),
    );
    try {
      this.manifest = manifestOf(file, opened.locate);
    } catch (error) {
      // A later one is better, since disks only grow.
      const neighbours = [...this.points.filter((point) => point > file), ...this.points.toReversed()];
      const other = neighbours.find((point) => this.manifestAt(point) !== null);
      if (other === undefined || !this.points.includes(file)) throw error;
      this.manifest = this.manifestAt(other)!;
      this.doubt({
        part: 'the description of the VM',
        why: `it is that of ${basename(other)}: ${asFalconError(error).detail}`,
      });
    }
  }

  /** Another point may have an intact copy. */
  async findAttachments(): Promise<void> {
    const { vm, files } = this.manifest;
    for (const [index, part] of partsOf(vm).entries()) {
      if (part.role === 'disk') continue;
      const own = await this.examine(this.reader.file, files[index]!);
      const intact = own.fault === null ? own.source : await this.findCopy(files[index]!);
      const isBootFile = part.role === 'kernel' || part.role === 'initrd';
      const source = intact ?? (isBootFile ? own.source : null);
      this.attachments.set(keyOf(part), source);
      if (source === null) this.manifest = without(this.manifest, part);
      if (intact === null)
        this.doubt({
          part: part.role,
          why: `${own.fault}; it is ${source === null ? 'left out' : 'restored as it is'}`,
        });
    }
  }

  locate(part: BackupPart): string | null {
    return this.attachments.get(keyOf(part)) ?? null;
  }

  async writeDisk(index: number, target: DiskTarget): Promise<void> {
    const { format, files, vm } = this.manifest;
    const chain = await this.examineChain(files[index]!.suffix);
    const ranges = await (format === 'raw'
      ? this.writeRaw(chain[0]!, target)
      : this.writeQcow2(chain, target));
    const why = chain.flatMap(({ fault }) => fault ?? []).join('; ') || 'pruning has removed that data';
    const part = `disk ${vm.disks[index]!.name}`;
    if (ranges.length > 0) this.doubt({ part, why, ranges });
    else this.reader.output.out(`${part} is intact`);
  }

  private async writeRaw({ source, damaged }: Examined, target: DiskTarget): Promise<Range[]> {
    if (source === null) {
      writeFileSync(target.path, '', { mode: 0o600 });
      truncateSync(target.path, target.bytes);
    } else {
      await writeRaw(this.reader, source, target, { salvage: true });
    }
    return damaged.map(({ start, length }) => ({ start, length: Math.min(length, target.bytes - start) }));
  }

  private async writeQcow2(images: readonly Examined[], target: DiskTarget): Promise<Range[]> {
    const opened = images.map(({ source }) =>
      source === null ? null : orNull(() => new Qcow2Layer(source, { salvage: true })),
    );
    const trusted = opened.find((_layer, depth) => images[depth]!.damaged.every(({ start }) => start > 0));
    const disk: Geometry = { bytes: target.bytes, clusterBytes: trusted?.clusterBytes ?? clusterBytes };
    const chain = opened.map((layer, depth): DamagedLayer => ({
      layer: layer?.clusterBytes === disk.clusterBytes ? layer : null,
      damaged: images[depth]!.damaged,
    }));
    using _ = onExit(() => {
      for (const layer of opened) layer?.close();
    });
    const readable = chain.flatMap(({ layer }) => (layer === null ? [] : { open: () => layer }));
    const doubtful = await doubtfulRanges(chain, disk, stepOf(this.reader, 'salvaging'));
    await writeQcow2(this.reader, new Qcow2Disk(readable), target);
    return doubtful;
  }

  /** Without a manifest it follows the image's header, and without both it assumes the previous point. */
  private async examineChain(suffix: string): Promise<Examined[]> {
    const chain: Examined[] = [];
    const points = new Set([this.reader.file]);
    for (const point of points) {
      const entry = this.manifestAt(point)?.files.find((one) => one.suffix === suffix);
      const source = this.sourceOf(`${point}${suffix}`);
      const unchecked = { source, fault: `${point}${suffix} has no manifest`, damaged: everything };
      chain.push(entry === undefined ? unchecked : await this.examine(point, entry));
      const guess = (): string | null | undefined =>
        source === null
          ? this.points.findLast((other) => other < point)
          : pointOfName(orNull(() => backingOf(source)) ?? '');
      const parent = entry === undefined ? guess() : entry.parent;
      if (parent != null) points.add(join(dirname(point), basename(parent)));
    }
    return chain;
  }

  private async examine(point: string, entry: ManifestFile): Promise<Examined> {
    const file: ExpectedFile = { ...entry, path: `${point}${entry.suffix}` };
    const source = this.sourceOf(file.path);
    const advance = stepOf(this.reader, `verifying ${basename(file.path)}`);
    const fault =
      sizeFaultAt(source, file) ??
      ((await isIntact(this.reader, file, advance)) ? null : checksumFault(file));
    const holes = entry.trimmed?.ranges ?? [];
    if (fault === null) return { source, fault, damaged: holes };
    const check = readChecks(point)[entry.suffix];
    if (source === null || check?.sha256 !== entry.sha256) return { source, fault, damaged: everything };
    const damaged: Range[] = [];
    for (const [index, range] of partRanges(entry.bytes).entries()) {
      const digest = await unlessUnreadable(partDigest({ ...file, path: source }, range, advance));
      if (digest !== check.parts[index]) appendRange(damaged, range.start, range.length);
    }
    return { source, fault, damaged: damaged.length === 0 ? everything : [...damaged, ...holes] };
  }

  private async findCopy({ sha256 }: ManifestFile): Promise<string | null> {
    for (const point of this.points.toReversed()) {
      const entry = this.manifestAt(point)?.files.find((one) => one.sha256 === sha256);
      const copy = entry && (await this.examine(point, entry));
      if (copy?.fault === null) return copy.source;
    }
    return null;
  }

  private manifestAt(point: string): BackupManifest | null {
    return orNull(() => manifestOf(point, this.reader.opened.locate));
  }

  private sourceOf(path: string): string | null {
    return orNull(() => this.reader.opened.locate(path));
  }

  private doubt(doubt: Doubt): void {
    const { part, why, ranges } = doubt;
    this.doubts.push(doubt);
    this.reader.output.say(
      `warning: ${part} is doubtful${ranges === undefined ? '' : ` in ${rangesText(ranges)}`}: ${why}`,
    );
  }
}

function rangesText(ranges: readonly Range[]): string {
  const shown = ranges
    .slice(0, bounds.salvageRangesShown)
    .map(({ start, length }) => `${start}-${start + length - 1}`);
  const more = ranges.length > shown.length ? `, and ${ranges.length - shown.length} more ranges` : '';
  return `${formatBytes(ranges.reduce((sum, { length }) => sum + length, 0))} (bytes ${shown.join(', ')}${more})`;
}

/** The suffixes of CD-ROM images change when one is left out. */
function keyOf(part: BackupPart): string {
  return part.role === 'cdrom' ? part.digest : part.role;
}

/** A CD-ROM drive is then empty, the firmware is the hosts' own, and the UEFI variables are its defaults. */
function without(manifest: BackupManifest, part: BackupPart): BackupManifest {
  const { vm } = manifest;
  const files = manifest.files.filter(({ suffix }) => suffix !== part.suffix);
  if (part.role === 'definition' && vm.domain !== undefined)
    return { ...manifest, files, vm: { ...vm, domain: { ...vm.domain, definition: undefined } } };
  if (part.role === 'uefi-code' && vm.hardware !== undefined) {
    const hardware = { ...vm.hardware, uefiCode: undefined, secureBoot: undefined };
    return { ...manifest, files, vm: { ...vm, hardware } };
  }
  if (part.role !== 'cdrom' || vm.hardware === undefined) return { ...manifest, files };
  const cdroms = vm.hardware.cdroms.map((drive) =>
    drive.image === part.digest ? { ...drive, image: null } : drive,
  );
  return { ...manifest, files, vm: { ...vm, hardware: { ...vm.hardware, cdroms } } };
}
