/**
 * Removes points from a repository, as prune-plan.ts decides. A point is first marked as expired, which takes
 * it off the list, and only the files of such points are ever deleted. After each step every listed point is
 * complete.
 */
import { existsSync, lstatSync, rmSync } from 'node:fs';
import { join } from 'node:path';

import { historySuffix, manifestSuffix } from '../../api/archive/manifest.js';
import { asFalconError, FalconError } from '../../lib/errors.js';
import { syncDirectory } from '../../lib/forced-file.js';
import { formatBytes } from '../../lib/units.js';
import type { Catalog, Point } from './catalog.js';
import { imagesOf, mergeImages, roomToMerge, settleManifest } from './point-merge.js';
import {
  checksSuffix,
  damagedSuffix,
  expiredSuffix,
  labelInfix,
  setMarker,
  tryRemove,
} from './point-records.js';
import { trimRun } from './point-trim.js';
import { nextManifestSuffix } from './points.js';
import { allMerges, bytesOf, dueMerges, type Run, runsOf, unneeded } from './prune-plan.js';
import { closedMarker, freeBytes, isLackOfRoom } from './repository-directory.js';
import { expired, type Retention } from './retention.js';
import { type Context, Verifier } from './verifier.js';

/** Only a manifest proves that files are a point of this repository. One with a label never expires. */
export function expiredBy(
  catalog: Catalog,
  retention: Retention | null,
  isClosed = existsSync(join(catalog.directory, closedMarker)),
): Point[] {
  const proven = catalog.listed.filter(({ manifest }) => manifest !== null);
  return retention === null ? [] : expired(proven, retention, isClosed).filter(({ label }) => label === null);
}

/** `times`: in ISO 8601. */
export function expiryText(times: readonly string[]): string {
  const count = times.length === 1 ? 'the point' : `the ${times.length} points`;
  return `${count} of ${times.map((at) => at.replace(/\.\d+/, '')).join(', ')}`;
}

/** Its user holds both locks. Errors of all methods: BACKUP_FAILED, INTERRUPTED, those of the file system. */
export class Pruner {
  /** As the repository is now. */
  catalog: Catalog;
  private readonly context: Context;

  constructor(catalog: Catalog, context: Context) {
    this.catalog = catalog;
    this.context = context;
  }

  /** Needs no room. Also completes what a killed pruning has left. */
  expire(points: readonly Point[]): void {
    const { directory, all } = this.catalog;
    for (const { file, suffixes, intact } of all)
      if (intact && suffixes.includes(nextManifestSuffix)) settleManifest(file);
    const unmarked = points.filter(({ file }) => !setMarker(`${file}${expiredSuffix}`));
    const named = new Set(points);
    const garbage = unneeded(all.map((point) => (named.has(point) ? { ...point, expired: true } : point)));
    for (const point of garbage.toReversed()) deleteFiles(point);
    for (const { name, file } of unmarked) {
      if (garbage.some((point) => point.name === name)) continue;
      // A target may be too full even for an empty file.
      tryRemove(`${file}${historySuffix}`);
      if (!setMarker(`${file}${expiredSuffix}`))
        throw new FalconError('BACKUP_FAILED', `${file}${expiredSuffix} cannot be created`);
    }
    if (points.length === 0 && garbage.length === 0) return;
    syncDirectory(directory);
    this.reload();
  }

  async mergeDue(): Promise<void> {
    this.warnOfRoom(await this.mergeWhile(({ all, directory }) => dueMerges(all, freeBytes(directory))));
  }

  /** Frees all the room that it can, whatever that costs. */
  async compact(): Promise<void> {
    const mergeAll = (): Promise<number> => this.mergeWhile(({ all }) => allMerges(all));
    if ((await mergeAll()) === 0) return;
    const verifier = new Verifier(this.catalog, this.context);
    for (const run of runsOf(this.catalog.all)) {
      await trimRun(this.catalog, run, verifier, this.context.work).catch((error: unknown) => {
        const { code, detail } = asFalconError(error);
        if (code === 'INTERRUPTED') throw error;
        this.context.warn(`warning: expired images cannot be trimmed: ${detail}`);
      });
    }
    this.reload(verifier);
    this.warnOfRoom(await mergeAll());
  }

  /** Returns the room that the remaining merges need; 0: none remains. */
  private async mergeWhile(plan: (catalog: Catalog) => Run<Point>[]): Promise<number> {
    let runs = plan(this.catalog);
    let wanted = 0;
    while (runs.length > 0) {
      const needs = await this.merge(runs[0]!);
      [runs, wanted] = needs === 0 ? [plan(this.catalog), 0] : [runs.slice(1), Math.max(wanted, needs)];
    }
    return wanted;
  }

  /** Returns the room that it needs, if there is less. 0: it has merged the run, or found damage in it. */
  private async merge(run: Run<Point>): Promise<number> {
    const { catalog, context } = this;
    const disks = imagesOf(catalog, run);
    const needs = await roomToMerge(disks, context.work).catch((error: unknown) => {
      // The verification will find which image it is.
      if (asFalconError(error).code === 'BACKUP_INVALID') return 0;
      throw error;
    });
    if (needs > freeBytes(catalog.directory)) return needs;
    const verifier = new Verifier(catalog, context);
    try {
      if (await verifier.verify(disks.flat()))
        for (const images of disks) await mergeImages(catalog, images, context.work);
    } catch (error) {
      if (!isLackOfRoom(error)) throw error;
      // A quota does not show in the free room. Some disks may be merged by now.
      this.reload();
      const parentsOf = ({ all }: Catalog): string =>
        all.flatMap((point) => point.disks.map(({ parent }) => parent)).join();
      if (parentsOf(this.catalog) === parentsOf(catalog)) return Math.max(needs, bytesOf(run));
    }
    this.reload(verifier);
    this.expire([]);
    return 0;
  }

  private warnOfRoom(wanted: number): void {
    if (wanted === 0) return;
    const free = formatBytes(freeBytes(this.catalog.directory));
    this.context.warn(
      `warning: merging the expired points needs ${formatBytes(wanted)} of room, and ${free} is free`,
    );
  }

  private reload(verifier?: Verifier): void {
    this.catalog = this.catalog.reloaded(verifier?.damaged);
  }
}

/** The suffixes that a manifest can have, for a point whose own is lost. */
const partSuffix = /^(|\.\d{1,2}|\.kernel|\.initrd|\.uefi-(vars|code)|\.definition|\.cdrom\d)$/;

/** By their exact names. The manifest and the marker go last, so that a killed deletion can be completed. */
function deleteFiles({ file, manifest, suffixes }: Point): void {
  const parts =
    manifest?.files.map(({ suffix }) => suffix) ?? suffixes.filter((suffix) => partSuffix.test(suffix));
  const labels = suffixes.filter((suffix) => suffix.startsWith(labelInfix));
  const records = [...labels, historySuffix, checksSuffix, nextManifestSuffix, manifestSuffix, expiredSuffix];
  for (const suffix of [...parts, ...parts.map((part) => `${part}${damagedSuffix}`), ...records]) {
    const path = `${file}${suffix}`;
    if (lstatSync(path, { throwIfNoEntry: false })?.isDirectory() === false) rmSync(path);
  }
}
