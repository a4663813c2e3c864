/**
 * Makes the copies of a VM's own repository equal. A command does this for all members that it reaches by ssh, and each
 * daemon for its own copy (snapshot-peers.ts). docs/internals/snapshots.md has the invariants.
 */
import { join } from 'node:path';
import { text } from 'node:stream/consumers';

import { snapshotsIn } from '../../api/archive/snapshot-paths.js';
import { hasOwnPart } from '../../hosts/hosted.js';
import { hasMachines, type OpenCluster } from '../../hosts/open-cluster.js';
import { hostedClusters } from '../../hosts/unit.js';
import { bounds } from '../../lib/bounds.js';
import { asFalconError, FalconError } from '../../lib/errors.js';
import { Interrupt } from '../../lib/interrupt.js';
import { onExit } from '../../lib/on-exit.js';
import { monotonicMs } from '../../lib/time.js';
import type { Output } from '../output.js';
import { stepProgress } from '../progress.js';
import { backupFailureOf } from './archive-remote.js';
import { type RepositoryPlace, startAtRepository } from './point-commands.js';
import { copyPoint } from './point-copy.js';
import { openPoint } from './point-link.js';
import type { PointReader } from './point-reader.js';
import { isRepository } from './repository-directory.js';
import { copiesOf, type IndexEntry, mergeIndexes, type SnapshotIndex } from './snapshot-index.js';
import { type StoreState, storeStateSchema, syncStore } from './snapshot-store.js';
import type { Context } from './verifier.js';
import { Work } from './work.js';

/** One copy of the repository. */
export interface Store {
  /** Its member, or else its path. */
  readonly name: string;
  readonly place: RepositoryPlace;
  /** A `server` gets every point. A `source` only gives those that it has, and a `witness` has none. */
  readonly role: 'server' | 'source' | 'witness';
  /** As `syncStore`. */
  readonly sync: (index: SnapshotIndex | null) => Promise<StoreState>;
  readonly open: (point: string, context: Context, interrupt: Interrupt) => Promise<PointReader>;
}

export interface Stores {
  /** Merged from all that were read. */
  readonly index: SnapshotIndex;
  readonly states: ReadonlyMap<Store, StoreState>;
  /** Those that could not be read, or brought up to date. */
  readonly failures: ReadonlyMap<Store, FalconError>;
}

/** Precedes the reply of `falcon points sync`, since a login shell may print something. */
export const stateMarker = 'falcon-snapshots ';

/** Those on this machine first. Replicas that share a machine share one copy. */
export function storesOf(cluster: OpenCluster): Store[] {
  const own = snapshotsIn(cluster.directory);
  if (!hasMachines(cluster)) return [storeAt(own, 'server', own, null)];
  const hosted = snapshotsIn(join(hostedClusters, cluster.config.cluster));
  const members = cluster.config.nodes
    .map((node) =>
      storeAt(
        node.name,
        node.vm ? 'server' : 'witness',
        hosted,
        hasOwnPart(cluster.config, node) ? null : node.ssh,
      ),
    )
    .sort((a, b) => Number(a.place.host !== null) - Number(b.place.host !== null));
  // Earlier releases stored snapshots where the command ran.
  return own !== hosted && isRepository(own) ? [...members, storeAt(own, 'source', own, null)] : members;
}

export function storeAt(name: string, role: Store['role'], directory: string, host: string | null): Store {
  const place = { target: { ssh: null, directory }, host };
  return {
    name,
    role,
    place,
    sync: (index) => syncAt(place, index),
    open: (...args) => openPoint(place, ...args),
  };
}

async function syncAt(place: RepositoryPlace, index: SnapshotIndex | null): Promise<StoreState> {
  const remote = startAtRepository(place, ['sync']);
  if (remote === null) return syncStore(place.target.directory, index);
  remote.input.end(JSON.stringify(index));
  const [out, failure] = await Promise.all([text(remote.output), backupFailureOf(remote)]);
  if (failure?.code === 'USAGE')
    throw new FalconError('VERSION_MISMATCH', `${remote.destination} runs an older release; upgrade it`);
  if (failure !== null || !out.includes(stateMarker))
    throw failure ?? new FalconError('BACKUP_FAILED', `${remote.destination} has listed no snapshots`);
  return storeStateSchema.parse(
    JSON.parse(out.slice(out.indexOf(stateMarker) + stateMarker.length).split('\n')[0]!),
  );
}

/** `index`: as in `syncStore`. */
async function askAll(stores: readonly Store[], index: SnapshotIndex | null): Promise<Stores> {
  const answers = await Promise.all(stores.map((store) => store.sync(index).catch(asFalconError)));
  const [states, failures] = [new Map<Store, StoreState>(), new Map<Store, FalconError>()];
  for (const [at, answer] of answers.entries()) {
    if (answer instanceof FalconError) failures.set(stores[at]!, answer);
    else states.set(stores[at]!, answer);
  }
  return { index: mergeIndexes(...states.values().map((state) => state.index)), states, failures };
}

/** Changes nothing. */
export function readStores(stores: readonly Store[]): Promise<Stores> {
  return askAll(stores, null);
}

/** Gives all that were read the merged index and `changes`. They then remove what it has removed. */
export async function shareIndex(known: Stores, ...changes: readonly SnapshotIndex[]): Promise<Stores> {
  const shared = await askAll([...known.states.keys()], mergeIndexes(known.index, ...changes));
  const failures = new Map([...known.failures, ...shared.failures]);
  for (const [store, { failure }] of shared.states)
    if (failure !== null) failures.set(store, new FalconError('BACKUP_FAILED', failure));
  return { ...shared, failures };
}

/** Also copies to each server the points that it lacks, or of which its copy is damaged. Errors: INTERRUPTED. */
export async function syncStores(known: Stores, output: Output): Promise<Stores> {
  using interrupt = new Interrupt();
  // A repository takes the age of a copy for a wrong clock.
  const context = { work: new Work(stepProgress(interrupt, output)), warn: (): void => undefined };
  // A removal makes room for the copies.
  const current = known.states.entries().some(([, state]) => !follows(state, known.index))
    ? await shareIndex(known)
    : known;
  const failures = new Map(current.failures);
  const lacking = [...current.states].filter(
    ([store, state]) => store.role === 'server' && missingIn(state, current.index).length > 0,
  );
  for (const [store, state] of lacking) {
    await catchUp({ store, state, stores: current, context, interrupt }).catch((error: unknown) => {
      interrupt.check();
      failures.set(store, asFalconError(error));
    });
  }
  // Also if nothing was copied: a point that was only just stored is in no index file yet.
  return await shareIndex({ ...current, failures });
}

/** Whether it has none of the points that `index` has removed. */
function follows({ points }: StoreState, index: SnapshotIndex): boolean {
  return index.points.every((entry) => !entry.isRemoved || copiesOf(entry, points).length === 0);
}

function missingIn({ points }: StoreState, index: SnapshotIndex): IndexEntry[] {
  return index.points.filter((entry) => !entry.isRemoved && copiesOf(entry, points)[0]?.problem !== null);
}

interface CatchUp {
  readonly store: Store;
  readonly state: StoreState;
  readonly stores: Stores;
  readonly context: Context;
  readonly interrupt: Interrupt;
}

/** The oldest first, so that each is small. A point that cannot be copied does not hold back the later ones. */
async function catchUp(job: CatchUp): Promise<void> {
  const failures: FalconError[] = [];
  for (const entry of missingIn(job.state, job.stores.index)) {
    const sources = [...job.stores.states].flatMap(([source, { points }]) => {
      const [copy] = copiesOf(entry, points);
      return copy?.problem === null ? [{ source, copy }] : [];
    });
    let failure: FalconError | null = new FalconError(
      'BACKUP_INVALID',
      `no reachable server has an intact copy of ${entry.label ?? entry.name}`,
    );
    for (const { source, copy } of sources) {
      failure = await copyWhenFree(job, entry, source, copy).then(() => null, asFalconError);
      // Only a damaged source is worth another attempt.
      if (failure === null) break;
      if (failure.code !== 'BACKUP_INVALID') throw failure;
    }
    if (failure !== null) failures.push(failure);
  }
  if (failures.length > 0) throw failures[0]!;
}

/** A command and the server's daemon may both want to copy the point. */
async function copyWhenFree(
  { store, context, interrupt }: CatchUp,
  entry: IndexEntry,
  source: Store,
  { name, bytes }: StoreState['points'][number],
): Promise<void> {
  // A copy that cannot fit would take the room of the replica's sparse images, again at each attempt.
  const neededBytes = (bytes ?? 0) + bounds.ownRepositoryReserveBytes;
  for (const end = monotonicMs() + bounds.scheduledBackupWaitMs; ;) {
    const point = await source.open(name, context, interrupt);
    {
      using _ = onExit(() => point.close());
      try {
        return await copyPoint(point, store.place, context, interrupt, neededBytes);
      } catch (error) {
        if (!isBusy(error) || monotonicMs() >= end) throw error;
      }
    }
    context.work.onProgress(`waiting for another copy to ${store.name} to end`);
    await interrupt.pause(bounds.snapshotBusyMs);
    if (copiesOf(entry, (await store.sync(null)).points)[0]?.problem === null) return;
  }
}

/** Another backup holds the replica or the repository. */
export function isBusy(error: unknown): boolean {
  const { code, detail } = asFalconError(error);
  return code === 'BACKUP_REFUSED' && detail.includes('another backup is');
}
