/** This machine's copy of a VM's own repository, and how it follows the index (snapshot-index.ts). */
import * as z from 'zod';

import { isSnapshotRepository } from '../../api/archive/snapshot-paths.js';
import { asFalconError, FalconError } from '../../lib/errors.js';
import { Catalog } from './catalog.js';
import { removePoints } from './point-commands.js';
import { describePoints, type PointReport, reportSchema } from './point-list.js';
import { labelInfix, setMarker, tryRemove } from './point-records.js';
import { isLackOfRoom, isRepository } from './repository-directory.js';
import {
  copiesOf,
  emptyIndex,
  extendIndex,
  indexSchema,
  mergeIndexes,
  readIndex,
  type SnapshotIndex,
  withPoints,
} from './snapshot-index.js';

export const storeStateSchema = z.object({
  /** It includes all intact `points`. */
  index: indexSchema,
  points: z.array(reportSchema),
  /** Why points that the index has removed are still there; null: none is, or it was only read. */
  failure: z.string().nullable(),
});
export type StoreState = z.infer<typeof storeStateSchema>;

const quiet = { out: (): void => undefined, say: (): void => undefined };

/**
 * Merges `incoming` into the index, and removes and names the points as the result has them. With null it only reads.
 * Errors: NOT_INITIALISED, those of extendIndex.
 */
export async function syncStore(repository: string, incoming: SnapshotIndex | null): Promise<StoreState> {
  if (!isSnapshotRepository(repository))
    throw new FalconError('NOT_INITIALISED', `${repository} is not in the directory of a VM`);
  const points = pointsIn(repository);
  const merged = withPoints(mergeIndexes(readIndex(repository), incoming ?? emptyIndex), points);
  if (incoming === null) return { index: merged, points, failure: null };
  // On a full volume the removal has to come first.
  const stored = await extendIndex(repository, merged).catch((error: unknown) => {
    if (isLackOfRoom(error)) return merged;
    throw error;
  });
  const failure = await removeSurplus(repository, stored, points).then(
    () => null,
    (error: unknown) => asFalconError(error).detail,
  );
  relabel(stored, pointsIn(repository));
  return { index: await extendIndex(repository, merged), points: pointsIn(repository), failure };
}

function pointsIn(repository: string): PointReport[] {
  return isRepository(repository) ? describePoints(new Catalog(repository)) : [];
}

/** Those that were removed, and further copies of one that is intact. */
async function removeSurplus(
  repository: string,
  index: SnapshotIndex,
  points: readonly PointReport[],
): Promise<void> {
  const surplus = index.points.flatMap((entry) => {
    const copies = copiesOf(entry, points);
    return entry.isRemoved ? copies : copies[0]?.problem === null ? copies.slice(1) : [];
  });
  if (surplus.length === 0) return;
  const which = { names: surplus.map(({ name }) => name), force: true };
  await removePoints(repository, { which, dryRun: false }, quiet);
}

function relabel(index: SnapshotIndex, points: readonly PointReport[]): void {
  for (const entry of index.points) {
    const [copy] = copiesOf(entry, points);
    if (copy === undefined || entry.isRemoved || entry.label === null || entry.label === copy.label) continue;
    const isLabelled = setMarker(`${copy.file}${labelInfix}${entry.label}`);
    if (isLabelled && copy.label !== null) tryRemove(`${copy.file}${labelInfix}${copy.label}`);
  }
}
