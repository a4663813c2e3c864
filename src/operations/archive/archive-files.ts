/** The files of a backup: what goes beside the disk images, their manifest, and their checksums. */
import { existsSync, lstatSync, readFileSync, rmSync, type Stats, statSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';

import type { Attachment } from '../../adapters/archive/archive-send.js';
import { refuseExisting } from '../../adapters/archive/archive-staging.js';
import { kernelFiles } from '../../adapters/qemu/guest-files.js';
import { sha256Of } from '../../adapters/qemu/media.js';
import {
  type BackupDescription,
  type BackupManifest,
  formatManifest,
  type ImageFormat,
  type ManifestFile,
  manifestSuffix,
  parseManifest,
  partsOf,
  portableVm,
} from '../../api/archive/manifest.js';
import { type ClusterPlace, mediaDirectory, nodePaths } from '../../api/directory/cluster.js';
import { isRecord } from '../../api/schema.js';
import type { QemuVmConfig } from '../../api/config/vm-config.js';
import { bounds } from '../../lib/bounds.js';
import { mebibyte } from '../../lib/disks.js';
import { FalconError } from '../../lib/errors.js';
import { type Digests, digestsOf, wholeFile } from './digests.js';
import type { Work } from './work.js';

export interface ArchiveContents {
  readonly description: BackupDescription;
  /** For the parts behind the disks, in their order. */
  readonly attachments: readonly NonNullable<Attachment>[];
}

/** Where to read a file of a backup; null: it is missing. */
export type Locate = (path: string) => string | null;

export const byName: Locate = (path) => (existsSync(path) && lstatSync(path).isFile() ? path : null);

const stableReadsMax = 100;

/** Returns what to call at the instant of the snapshot, with the size of each disk in bytes. */
export function contentsOf(
  { directory, config }: ClusterPlace,
  vm: QemuVmConfig,
  node: string,
): (sizes: readonly number[]) => ArchiveContents {
  const boot = vm.firmware === 'kernel' ? kernelFiles(vm) : null;
  return (sizes) => ({
    description: {
      cluster: config.cluster,
      node,
      createdAt: new Date().toISOString(),
      nodes: config.nodes.length,
      durability: config.durability,
      output: config.output,
      vm: portableVm({
        ...vm,
        disks: vm.disks.map((disk, i) => ({ ...disk, sizeMiB: sizes[i]! / mebibyte })),
      }),
      kernelAppend: boot && appendOf(boot.kernel),
    },
    attachments: partsOf(vm).flatMap((part): NonNullable<Attachment>[] => {
      if (part.role === 'disk') return [];
      if ('digest' in part) return [join(mediaDirectory(directory), part.digest)];
      return [part.role === 'uefi-vars' ? readStable(nodePaths(directory, node).uefi) : boot![part.role]];
    }),
  });
}

function appendOf(kernel: string): string | null {
  const path = join(dirname(kernel), 'manifest.json');
  const image: unknown = existsSync(path) ? JSON.parse(readFileSync(path, 'utf8')) : null;
  return isRecord(image) && typeof image['append'] === 'string' ? image['append'] : null;
}

/** The firmware may write meanwhile. Two equal reads in a row are of one instant. */
function readStable(path: string): Buffer {
  let before = readFileSync(path);
  for (let reads = 0; reads < stableReadsMax; reads++) {
    const now = readFileSync(path);
    if (now.equals(before)) return now;
    before = now;
  }
  throw new FalconError('BACKUP_FAILED', 'the guest writes its UEFI variables without a pause; try again');
}

/** The paths of a backup's parts, and last that of its manifest. Errors: BACKUP_REFUSED if one is taken. */
export function freeTargets(to: string, vm: QemuVmConfig): string[] {
  if (!existsSync(dirname(to)))
    throw new FalconError('BACKUP_FAILED', `there is no directory ${dirname(to)}; make it, or change --to`);
  const targets = [...partsOf(vm).map(({ suffix }) => `${to}${suffix}`), `${to}${manifestSuffix}`];
  const orphans = orphansOf(to);
  for (const target of targets) if (!orphans.includes(target)) refuseExisting(target);
  return targets;
}

/** What is left of an earlier backup whose images were removed, as scripts do that know of the images alone. */
function orphansOf(to: string): string[] {
  if (existsSync(to)) return [];
  try {
    const beside = partsOf(readManifest(to).vm).filter(({ role }) => role !== 'disk');
    return [...beside.map(({ suffix }) => `${to}${suffix}`), `${to}${manifestSuffix}`];
  } catch {
    return [];
  }
}

export interface ManifestOptions {
  readonly to: string;
  readonly format: ImageFormat;
  /** The point that the disks are overlays of. */
  readonly parent?: string;
  /** The staged disk history. */
  readonly history?: string;
  /** The checksums of parts that are another point's files, by their index. */
  readonly kept?: ReadonlyMap<number, string>;
  readonly point?: PointFields;
}

export type PointFields = Pick<BackupManifest, 'repository' | 'timing'>;

/**
 * `staged`: a file for each part, and last the manifest's. Writes that, and frees the names. Returns the checksums of the files that
 * it has read, by their paths. Errors: MEDIA_INVALID.
 */
export async function writeManifest(
  { to, format, parent, history, kept, point }: ManifestOptions,
  description: BackupDescription,
  staged: readonly string[],
  work: Work,
): Promise<Map<string, Digests>> {
  const parts = partsOf(description.vm);
  const fresh = staged.filter((_path, index) => index < parts.length && kept?.has(index) !== true);
  const advance = work.step(
    'checksums',
    fresh.reduce((sum, path) => sum + statSync(path).size, 0),
  );
  const digests = new Map<string, Digests>();
  for (const path of fresh) digests.set(path, await digestsOf(wholeFile(path), advance));
  const files = parts.map((part, index) => {
    const sha256 = kept?.get(index) ?? digests.get(staged[index]!)!.sha256;
    if ('digest' in part && part.digest !== sha256)
      throw new FalconError('MEDIA_INVALID', `media/${part.digest} of ${description.node} is damaged`);
    const file = { suffix: part.suffix, bytes: statSync(staged[index]!).size, sha256 };
    return part.role === 'disk' && parent !== undefined ? { ...file, parent } : file;
  });
  const more = history === undefined ? {} : { history: await sha256Of(history) };
  writeFileSync(staged.at(-1)!, formatManifest({ ...description, format, files, ...more, ...point }));
  for (const orphan of orphansOf(to)) rmSync(orphan, { force: true });
  return digests;
}

/** By their text. A backup reads all of them again after each change of the repository. */
const parsedManifests = new Map<string, BackupManifest>();

/** `file`: the first image. Errors: BACKUP_INVALID. */
export function readManifest(file: string, suffix = manifestSuffix, locate = byName): BackupManifest {
  const path = `${file}${suffix}`;
  const source = locate(path);
  if (source === null) {
    const why =
      locate(file) !== null
        ? `there is no ${path}; falcon import takes images without a manifest, as earlier releases wrote them`
        : `there is no ${file}`;
    throw new FalconError('BACKUP_INVALID', why);
  }
  if (statSync(source).size > bounds.configMaxBytes)
    throw new FalconError('BACKUP_INVALID', `${path} is too large`);
  const text = readFileSync(source, 'utf8');
  if (parsedManifests.size >= bounds.backupManifestsCached) parsedManifests.clear();
  if (!parsedManifests.has(text)) parsedManifests.set(text, parseManifest(text, path));
  return parsedManifests.get(text)!;
}

export interface ExpectedFile extends ManifestFile {
  readonly path: string;
}

/** What is wrong with a file by its status alone; null: nothing. */
export function sizeFault({ path, bytes }: ExpectedFile, status: Stats | null): string | null {
  if (status?.isFile() !== true) return `${path} is missing, or not a file`;
  return status.size === bytes ? null : `${path} has ${status.size} bytes, not ${bytes}`;
}

export function checksumFault({ path }: ExpectedFile): string {
  return `wrong checksum: ${path}`;
}
