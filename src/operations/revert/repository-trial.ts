/** Whether a repository can take the points of a revert. Nothing is stored. */
import { zstdCompressSync } from 'node:zlib';

import { clusterBytes, type Range } from '../../adapters/archive/archive-filter.js';
import { formatTarget } from '../../api/archive/target.js';
import { unknownHistory } from '../../guest/disk-changes.js';
import type { DiskState } from '../../hosts/disk-session.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { bounds } from '../../lib/bounds.js';
import { asFalconError, FalconError } from '../../lib/errors.js';
import type { Interrupt } from '../../lib/interrupt.js';
import { formatBytes } from '../../lib/units.js';
import { listPoints, type RepositoryPlace } from '../archive/point-commands.js';
import { nameAt } from '../archive/points.js';
import { openTarget } from '../archive/repository-link.js';
import { isOwnRepository } from '../archive/snapshot.js';
import type { Context } from '../archive/verifier.js';
import { changedRanges, type Source, wholeDisks } from './point-update.js';

/** Disks of which a point is to be stored. */
export type Contents = Pick<Source, 'read' | 'history' | 'at' | 'names' | 'sizes'>;

export interface Trial {
  readonly place: OpenCluster;
  readonly context: Context;
  readonly interrupt: Interrupt;
}

/**
 * For a point of each of `states`, in that order. Returns whether the last will be incremental.
 * Errors: REVERT_REFUSED if there is no room, those of listPoints and openTarget.
 */
export async function tryRepository(
  trial: Trial,
  repository: RepositoryPlace,
  states: readonly Contents[],
): Promise<boolean> {
  const { base, freeBytes } = await open(trial, repository);
  const changes = states.map((state, at) => {
    const earlier = at === 0 ? base : states[at - 1]!;
    if (earlier?.names.join() !== state.names.join()) return null;
    const { history, names } = earlier;
    return changedRanges(state, { history, names, origin: history, hasDevices: false });
  });
  const ranges = changes.map((changed, at) => changed ?? wholeDisks(states[at]!));
  if (totalOf(ranges.flat(2)) > freeBytes) {
    let needed = 0;
    for (const [at, state] of states.entries()) needed += await compressedBytes(state, ranges[at]!);
    if (needed > freeBytes)
      throw new FalconError(
        'REVERT_REFUSED',
        `${formatTarget(repository.target)} has room for ${formatBytes(freeBytes)}, and needs about ${formatBytes(needed)}`,
      );
  }
  return changes.at(-1) !== null;
}

/** A name that no point of the repository has. Errors: those of listPoints. */
export async function undoNameIn(repository: RepositoryPlace): Promise<string> {
  const labels = (await listPoints(repository)).map(({ label }) => label);
  for (let at = Date.now(); ; at += 1000) {
    const name = `before-revert-${nameAt(at).replace('.qcow2', '')}`;
    if (!labels.includes(name)) return name;
  }
}

/** A member's disks, as `examine` has found them. */
export function contentsOf(
  { history, origin, names }: DiskState,
  sizes: readonly number[],
  read: (name: string, range: Range) => Promise<Buffer>,
): Contents {
  return {
    ...{ names, sizes: history?.sizes ?? sizes, at: Date.now() },
    history: { ...(history ?? unknownHistory(sizes)), ...origin },
    async *read(disk, ranges) {
      for (const range of ranges) yield { ...range, data: await read(names[disk]!, range) };
    },
  };
}

async function open(
  { place, context, interrupt }: Trial,
  repository: RepositoryPlace,
): Promise<{ base: Pick<Contents, 'history' | 'names'> | null; freeBytes: number }> {
  // If its storage is not mounted, a new repository must not be made in its place.
  await listPoints(repository);
  const { target, host } = repository;
  const order = { cluster: place.config.cluster, id: null, full: false, retention: null };
  const opened = await openTarget({ ...target, host }, order, context, interrupt).catch((error: unknown) => {
    if (asFalconError(error).detail.includes('another backup is')) return null;
    throw error;
  });
  opened?.close();
  const isOwn = isOwnRepository(place, target);
  return {
    base: opened?.base ? { history: opened.base.history, names: opened.base.disks } : null,
    freeBytes: Math.max(0, (opened?.freeBytes ?? Infinity) - (isOwn ? bounds.ownRepositoryReserveBytes : 0)),
  };
}

/** An estimate from evenly spaced clusters. */
async function compressedBytes({ read }: Contents, ranges: readonly (readonly Range[])[]): Promise<number> {
  const stride = Math.ceil(totalOf(ranges.flat()) / clusterBytes / bounds.revertSampleClusters) | 1;
  let [bytes, offset] = [0, 0];
  for (const [disk, own] of ranges.entries()) {
    const samples: Range[] = [];
    for (const { start, length } of own) {
      for (; offset < length; offset += stride * clusterBytes)
        samples.push({ start: start + offset, length: clusterBytes });
      offset -= length;
    }
    for await (const { data } of read(disk, samples))
      bytes += data === null ? 0 : zstdCompressSync(data).length;
  }
  return bytes * stride;
}

function totalOf(ranges: readonly Range[]): number {
  return ranges.reduce((sum, { length }) => sum + length, 0);
}
