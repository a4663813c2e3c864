/** What is reported of the points of a repository. */
import * as z from 'zod';

import { consistencies } from '../../api/archive/manifest.js';
import type { Catalog, Point, PointFile } from './catalog.js';

/** The defaults are those of a point that could not be read. */
export const reportSchema = z.object({
  /** ISO 8601. */
  at: z.string(),
  name: z.string().default(''),
  /** What an operator has named it; null: retention applies to it. */
  label: z.string().nullable().default(null),
  file: z.string(),
  /** The instant that it shows, and the id of its repository; null: its manifest does not have it. */
  createdAt: z.string().nullable().default(null),
  repositoryId: z.string().nullable().default(null),
  /** These three are null if its manifest cannot be read. */
  kind: z.enum(['full', 'incremental']).nullable(),
  consistency: z.enum(consistencies).nullable(),
  /** The room that it adds: that of the files which it needs, and no earlier point does. */
  bytes: z.number().nullable(),
  /** The part of that in images of expired points. */
  expiredBytes: z.number().default(0),
  /** Why it is only crash-consistent despite a guest agent. */
  crashReason: z.string().nullable().default(null),
  /** The least recent verification among the files that it needs; null: one has had none. */
  verifiedAt: z.string().nullable().default(null),
  /** Why it cannot be restored; null: nothing was found. */
  problem: z.string().nullable(),
});
export type PointReport = z.infer<typeof reportSchema>;

/** Reads no image, and visits each file once. `only`: among the listed points. */
export function describePoints(catalog: Catalog, only: readonly Point[] = catalog.listed): PointReport[] {
  const verified = new Map<PointFile, string | null>();
  const counted = new Set<string>();
  /** Returns the files of its chain that no earlier point has needed. */
  const visit = (top: PointFile): PointFile[] => {
    const fresh: PointFile[] = [];
    for (
      let file: PointFile | undefined = top;
      file !== undefined && !verified.has(file);
      file = catalog.backingOf(file)
    ) {
      verified.set(file, catalog.checkOf(file)?.verifiedAt ?? null);
      fresh.push(file);
    }
    for (const file of fresh.toReversed())
      verified.set(file, earliest([file, catalog.backingOf(file) ?? file]));
    return fresh.filter(({ identity }) => !counted.has(identity) && counted.add(identity));
  };
  const earliest = (files: readonly PointFile[]): string | null => {
    const times = files.map((file) => verified.get(file) ?? null);
    return times.includes(null) ? null : (times.sort()[0] ?? null);
  };
  const reports = catalog.listed.map(({ at, name, label, file, manifest, files, problem }): PointReport => {
    const added = files.flatMap(visit);
    return {
      at: new Date(at).toISOString(),
      name,
      label,
      file,
      createdAt: manifest?.createdAt ?? null,
      repositoryId: manifest?.repository ?? null,
      kind: manifest && (files.some(({ parent }) => parent !== undefined) ? 'incremental' : 'full'),
      consistency: manifest && (manifest.consistency ?? 'crash'),
      bytes: manifest && roomOf(added),
      expiredBytes: roomOf(added.filter(({ point }) => point !== name)),
      crashReason: manifest?.crashReason ?? null,
      verifiedAt: problem === null ? earliest(files) : null,
      problem,
    };
  });
  const names = new Set(only.map(({ name }) => name));
  return reports.filter(({ name }) => names.has(name));
}

/** Of all points, listed or not. */
export function usedBytes({ all }: Catalog): number {
  return roomOf([
    ...new Map(all.flatMap(({ files }) => files).map((file) => [file.identity, file])).values(),
  ]);
}

function roomOf(files: readonly PointFile[]): number {
  return files.reduce((sum, { roomBytes }) => sum + roomBytes, 0);
}
