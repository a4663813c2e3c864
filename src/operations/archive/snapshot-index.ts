/**
 * The index of a VM's own repository: which points it has, their names, and which were removed. Every member stores one, the
 * witness too. Entries are never deleted and only move one way, so indexes can be merged in any order.
 */
import { existsSync, mkdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';

import * as z from 'zod';

import { takeLock } from '../../adapters/lock.js';
import { pointName } from '../../api/archive/manifest.js';
import { isSnapshotRepository, snapshotIndexIn } from '../../api/archive/snapshot-paths.js';
import { bounds } from '../../lib/bounds.js';
import { FalconError } from '../../lib/errors.js';
import { replaceFile } from '../../lib/forced-file.js';
import { orNull } from '../../lib/optional-file.js';
import { monotonicMs, sleep } from '../../lib/time.js';
import type { PointReport } from './point-list.js';
import { isPointLabel, labelMaxChars } from './points.js';

const entrySchema = z.object({
  /** From its manifest. It identifies the point, since a copy may have another file name. */
  createdAt: z.iso.datetime(),
  /** The file name that it has in the VM's list. */
  name: z.string().regex(pointName),
  label: z.string().refine(isPointLabel).nullable(),
  isRemoved: z.boolean(),
});
export type IndexEntry = z.infer<typeof entrySchema>;

export const indexSchema = z.object({
  /** The oldest first. */
  points: z.array(entrySchema),
  /** Former repositories that `falcon points forget` has taken off the VM's list. */
  forgotten: z.array(z.string()),
});
export type SnapshotIndex = z.infer<typeof indexSchema>;

export const emptyIndex: SnapshotIndex = { points: [], forgotten: [] };

export function mergeIndexes(...indexes: readonly SnapshotIndex[]): SnapshotIndex {
  const groups = Map.groupBy(
    indexes.flatMap(({ points }) => points),
    ({ createdAt }) => createdAt,
  );
  const points = [...groups.keys()].sort().map((createdAt): IndexEntry => {
    const versions = groups.get(createdAt)!;
    // A label only grows: it is set after the point is stored, and extended after a conflict.
    const labels = versions.flatMap(({ label }) => label ?? []).sort();
    return {
      createdAt,
      name: versions.map(({ name }) => name).sort()[0]!,
      label: labels.sort((a, b) => b.length - a.length)[0] ?? null,
      isRemoved: versions.some(({ isRemoved }) => isRemoved),
    };
  });
  return {
    points: withUniqueLabels(points),
    forgotten: [...new Set(indexes.flatMap(({ forgotten }) => forgotten))].sort(),
  };
}

/** Servers that had no contact may have used the same name. The later point keeps it, and the other gets its time appended. */
function withUniqueLabels(points: readonly IndexEntry[]): IndexEntry[] {
  const owners = new Map(points.filter(({ isRemoved }) => !isRemoved).map((entry) => [entry.label, entry]));
  return points.map((entry) => {
    if (entry.label === null || entry.isRemoved || owners.get(entry.label) === entry) return entry;
    const time = `-${entry.createdAt.replaceAll(/[-:]/g, '')}`;
    return { ...entry, label: `${entry.label.slice(0, labelMaxChars - time.length)}${time}` };
  });
}

export function indexOfEntries(points: readonly IndexEntry[]): SnapshotIndex {
  return { ...emptyIndex, points: [...points] };
}

/** Of a point whose manifest can be read. */
function entryOf({ createdAt, name, label }: PointReport, isRemoved = false): IndexEntry[] {
  return createdAt === null ? [] : [{ createdAt, name, label, isRemoved }];
}

/** Adds the points that were stored without the index: by a command that was killed, by `falcon backup`, or by an earlier release. */
export function withPoints(index: SnapshotIndex, points: readonly PointReport[]): SnapshotIndex {
  const names = new Map(index.points.map(({ createdAt, name }) => [createdAt, name]));
  const entries = points
    .filter(({ problem }) => problem === null)
    .flatMap((point) => entryOf(point))
    .map((entry) => ({ ...entry, name: names.get(entry.createdAt) ?? entry.name }));
  return mergeIndexes(index, indexOfEntries(entries));
}

/** The copies of a point among `points`, the intact ones first. */
export function copiesOf({ createdAt, name }: IndexEntry, points: readonly PointReport[]): PointReport[] {
  return points
    .filter((point) => (point.createdAt === null ? point.name === name : point.createdAt === createdAt))
    .sort((a, b) => Number(a.problem !== null) - Number(b.problem !== null));
}

/** A damaged index counts as empty: the points and the other members restore it. */
export function readIndex(repository: string): SnapshotIndex {
  const path = snapshotIndexIn(repository);
  const text = existsSync(path) ? readFileSync(path, 'utf8') : '';
  return orNull(() => indexSchema.parse(JSON.parse(text))) ?? emptyIndex;
}

function isSameIndex(one: SnapshotIndex, other: SnapshotIndex): boolean {
  return JSON.stringify(one) === JSON.stringify(other);
}

/** Merges `more` into the stored index, and returns the result. Errors: BACKUP_REFUSED, those of the file system. */
export async function extendIndex(repository: string, more: SnapshotIndex): Promise<SnapshotIndex> {
  const known = readIndex(repository);
  if (isSameIndex(mergeIndexes(known, more), known)) return known;
  mkdirSync(repository, { recursive: true, mode: 0o700 });
  for (
    const end = monotonicMs() + bounds.snapshotIndexWaitMs;
    monotonicMs() < end;
    await sleep(bounds.pollMs)
  ) {
    using lock = takeLock(join(repository, '.index-lock'));
    if (lock === null) continue;
    const merged = mergeIndexes(readIndex(repository), more);
    replaceFile(snapshotIndexIn(repository), `${JSON.stringify(merged)}\n`);
    return merged;
  }
  throw new FalconError('BACKUP_REFUSED', `another process has locked ${snapshotIndexIn(repository)}`);
}

/**
 * For points that were removed from one copy by its path. The other copies then lose them too, instead of restoring them.
 * A damaged point is not recorded, so that an intact copy replaces it.
 */
export async function recordRemoval(repository: string, removed: readonly PointReport[]): Promise<void> {
  if (!isSnapshotRepository(repository)) return;
  const entries = removed.filter(({ problem }) => problem === null).flatMap((point) => entryOf(point, true));
  await extendIndex(repository, indexOfEntries(entries));
}
