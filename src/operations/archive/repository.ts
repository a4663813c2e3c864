/** A directory with the backup points of one VM (points.ts), opened to receive the next one. */
import { existsSync, lstatSync, readFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { PassThrough } from 'node:stream';

import * as z from 'zod';

import type { Lock } from '../../adapters/lock.js';
import { recoverStaging } from '../../adapters/archive/archive-staging.js';
import type { ChunkDigests } from '../../adapters/archive/delta-reference.js';
import type { qcow2Writer } from '../../adapters/archive/image-writer.js';
import type { MachineIdentity } from '../../api/archive/repository-state.js';
import { type DiskHistory, isDiskHistory } from '../../guest/disk-changes.js';
import { bounds } from '../../lib/bounds.js';
import { asFalconError, FalconError, messageOf } from '../../lib/errors.js';
import { onExit } from '../../lib/on-exit.js';
import { sleep } from '../../lib/time.js';
import { byName } from './archive-files.js';
import { type Destination, storeArchive, type Stored } from './archive-store.js';
import { Catalog, type Point } from './catalog.js';
import { damagedChainFile } from './damage-markers.js';
import { describePoints, usedBytes } from './point-list.js';
import { labelInfix, setMarker, tryRemove } from './point-records.js';
import { historyOf, nameAt, timeOfName } from './points.js';
import { expiredBy, expiryText, Pruner } from './prune.js';
import {
  changeOwner,
  closedMarker,
  freeBytes,
  isLackOfRoom,
  lockForPruning,
  lockForWriting,
  prepareDirectory,
  requireOwner,
} from './repository-directory.js';
import { changePolicy, readPolicy } from './repository-policy.js';
import { longerOf, type Retention, timingAfter } from './retention.js';
import { type Context, Verifier } from './verifier.js';

export interface RepositoryOrder {
  readonly cluster: string;
  /** Of a schedule: the repository has to exist with this id, and a part of it is verified. null: it is made if need be. */
  readonly id: string | null;
  /** Begin a new chain. */
  readonly full: boolean;
  /**
   * Of a schedule: the repository keeps this or its own retention, whichever is longer. Otherwise it applies to this backup
   * alone, and null prunes nothing.
   */
  readonly retention: Retention | null;
  /** The new point's label, which no other point may have. */
  readonly name?: string | undefined;
  /** Of the cluster's VM, which takes the repository over if another cluster has backed the same VM up to it. */
  readonly continues?: MachineIdentity | undefined;
  /** The sender is not trusted: this machine's clock dates the point, and it displaces no earlier one. */
  readonly isClosed?: boolean;
}

/** What a sender has to know of the newest point. */
export const baseSchema = z.object({
  history: z.custom<DiskHistory>(isDiskHistory),
  disks: z.array(z.string()),
  files: z.array(z.object({ suffix: z.string(), sha256: z.string() })),
});
export type Base = z.infer<typeof baseSchema>;

export interface Received extends Stored {
  /** The room that the point adds; null: it is not known. */
  readonly bytes: number | null;
  /** How many points have expired. */
  readonly pruned: number;
  /** How many are known not to restore. */
  readonly damaged: number;
  /** The least recent verification among the others; null: none has had one. */
  readonly verifiedAt: string | null;
}

/** On this machine, or on another (repository-link.ts). */
export interface OpenRepository {
  readonly id: string;
  /** null: the next point is a full one. */
  readonly base: Base | null;
  /** Pruning has freed room while it was opened. */
  readonly hasFreed: boolean;
  /** null: the target's release does not report it, or its file system does not. */
  readonly freeBytes?: number | null;
  /** For a sender of deltas, while `receive` runs. */
  readonly digests: AsyncIterable<ChunkDigests>;
  /** Once. Errors: those of storeArchive; BACKUP_INVALID if the new point turns out to build on damage. */
  readonly receive: (stream: AsyncIterable<Buffer>) => Promise<Received>;
  close(): void;
}

export interface RepositoryContext extends Context {
  readonly openImage: typeof qcow2Writer;
}

const nameStepMs = 1000;
/** The last backup has failed for lack of room. */
const fullMarker = '.falcon-full';
/** A scheduled verification has ended at its mtime, and no point was stored since. */
const verifiedMarker = '.falcon-verified';

/** Does all slow work that has to precede the snapshot. Errors: BACKUP_REFUSED, NOT_PRIVATE, LOCK_UNUSABLE, INTERRUPTED. */
export async function openRepository(
  given: string,
  order: RepositoryOrder,
  context: RepositoryContext,
): Promise<OpenRepository> {
  prepareDirectory(given, order.id);
  const { directory, lock } = lockForWriting(given);
  try {
    const repository = new LocalRepository(directory, lock, order, context);
    await repository.prepare();
    return repository;
  } catch (error) {
    lock.release();
    throw error;
  }
}

/** Stores a point. If that has met damage, or a full target on which pruning then frees room, it tries once more. */
export async function addPoint(
  open: () => Promise<OpenRepository>,
  send: (repository: OpenRepository) => Promise<Received>,
  say: (line: string) => void,
): Promise<Received> {
  const first = await open();
  try {
    return await send(first).finally(() => first.close());
  } catch (error) {
    const { code, detail } = asFalconError(error);
    if (code !== 'BACKUP_INVALID' && !isLackOfRoom(error)) throw error;
    const second = await open().catch(() => Promise.reject(asFalconError(error)));
    using _ = onExit(() => second.close());
    if (code !== 'BACKUP_INVALID' && !second.hasFreed) throw error;
    say(`starting over: ${detail}`);
    // The damage that the first attempt has found may have no marker.
    return await send(code === 'BACKUP_INVALID' || first.base === null ? withoutBase(second) : second);
  }
}

function withoutBase(repository: OpenRepository): OpenRepository {
  return {
    id: repository.id,
    base: null,
    hasFreed: repository.hasFreed,
    digests: repository.digests,
    receive: repository.receive,
    close: () => repository.close(),
  };
}

class LocalRepository implements OpenRepository {
  readonly id: string;
  base: Base | null = null;
  hasFreed = false;
  readonly digests = new PassThrough({ objectMode: true });
  private readonly directory: string;
  private readonly lock: Lock;
  private readonly order: RepositoryOrder;
  private readonly context: RepositoryContext;
  private catalog: Catalog;
  private pruned = 0;

  constructor(directory: string, lock: Lock, order: RepositoryOrder, context: RepositoryContext) {
    this.directory = directory;
    this.lock = lock;
    this.order = order;
    this.context = context;
    recoverStaging(directory);
    if (order.continues !== undefined) changeOwner(directory, order, order.continues);
    this.id = requireOwner(directory, order.cluster, order.id);
    this.catalog = new Catalog(directory);
  }

  get freeBytes(): number | null {
    const bytes = freeBytes(this.directory);
    return Number.isFinite(bytes) ? bytes : null;
  }

  /** The points that are provably its own. */
  private get points(): Point[] {
    return this.catalog.listed.filter(({ manifest }) => manifest !== null);
  }

  async prepare(): Promise<void> {
    const { directory, order } = this;
    const namesake = this.catalog.listed.find(({ label }) => label !== null && label === order.name);
    if (namesake !== undefined)
      throw new FalconError(
        'BACKUP_REFUSED',
        `the point of ${new Date(namesake.at).toISOString()} is named ${order.name}; choose another name, or remove that point`,
      );
    const newest = this.points.at(-1);
    if (order.isClosed === true) await this.prepareClosed(newest);
    else if (order.id !== null) this.recordRetention();
    await this.verify(async (verifier) => {
      if (newest?.problem === null && !order.full)
        await verifier.verifyModified(this.catalog.withBacking(newest.files));
      if (newest !== undefined && order.id !== null) await this.verifyDue(verifier, newest);
    });
    const usedBefore = usedBytes(this.catalog);
    await this.prune(async (pruner) => {
      if (existsSync(join(directory, fullMarker)) || freeBytes(directory) === 0) await pruner.compact();
      tryRemove(join(directory, fullMarker));
    });
    this.hasFreed = usedBytes(this.catalog) < usedBefore;
    try {
      if (newest !== undefined && !order.full) this.base = baseOf(this.catalog, this.points.at(-1)!);
    } catch (error) {
      this.context.warn(`this backup is a full one, since the last point is unusable: ${messageOf(error)}`);
    }
  }

  readonly receive = async (stream: AsyncIterable<Buffer>): Promise<Received> => {
    let isBaseSuspect = false;
    const destination = this.destination(() => (isBaseSuspect = true));
    const stored = await storeArchive(stream, destination, this.context.work).catch((error: unknown) => {
      if (!isLackOfRoom(error)) throw error;
      setMarker(join(this.directory, fullMarker));
      throw new FalconError('BACKUP_FAILED', `no space left in ${this.directory}; see falcon points prune`, {
        cause: error,
      });
    });
    tryRemove(join(this.directory, verifiedMarker));
    this.catalog = this.catalog.reloaded();
    const point = (): Point => this.catalog.choose(basename(stored.files[0]!));
    if (isBaseSuspect)
      await this.verify((verifier) => verifier.verify(this.catalog.withBacking(point().files)));
    await this.prune((pruner) => pruner.mergeDue());
    if (point().problem !== null)
      throw new FalconError(
        'BACKUP_INVALID',
        `${point().problem}; the new point builds on it, so the next backup is a full one`,
      );
    // Last, so that a backup which starts over finds the label free.
    this.label(point());
    const reports = describePoints(this.catalog);
    return {
      ...stored,
      bytes: reports.find(({ name }) => name === point().name)!.bytes,
      pruned: this.pruned,
      damaged: reports.filter(({ problem }) => problem !== null).length,
      verifiedAt: reports.flatMap(({ verifiedAt }) => verifiedAt ?? []).sort()[0] ?? null,
    };
  };

  close(): void {
    this.digests.end();
    this.lock.release();
  }

  /** Names are a second apart, so a faster series of points would advance the repository's time, and age the earlier ones. */
  private async prepareClosed(newest: Point | undefined): Promise<void> {
    setMarker(join(this.directory, closedMarker));
    const waitMs = Math.min((newest?.at ?? 0) + nameStepMs - Date.now(), nameStepMs);
    if (waitMs > 0) await sleep(waitMs);
  }

  /** A repository of 0.4.0 learns it from its schedule. */
  private recordRetention(): void {
    const { retention } = this.order;
    try {
      changePolicy(this.directory, (policy) => ({ ...policy, retention: policy.retention ?? retention }));
    } catch (error) {
      // Pruning may yet make room.
      if (!isLackOfRoom(error)) throw error;
    }
  }

  /** null: nothing is pruned. */
  private expiring(): Point[] | null {
    const { id, retention: given, isClosed } = this.order;
    const stored = isClosed === true ? null : readPolicy(this.directory).retention;
    const retention = id === null ? given : longerOf(stored, given);
    if (retention === null) return null;
    const points = expiredBy(this.catalog, retention, isClosed);
    if (id === null && isClosed !== true && points.length > 0)
      this.context.warn(`removing ${expiryText(points.map(({ at }) => new Date(at).toISOString()))}`);
    return points;
  }

  private label({ file }: Point): void {
    const { name } = this.order;
    if (name !== undefined && !setMarker(`${file}${labelInfix}${name}`))
      throw new FalconError('BACKUP_FAILED', `${file} is stored, but cannot be named ${name}`);
  }

  private destination(onUnreadable: () => void): Destination {
    const { points, id, base } = this;
    const newest = base && points.at(-1)!;
    // Also for a full backup.
    const similar = points.findLast(({ problem }) => problem === null);
    return {
      format: 'qcow2',
      openImage: this.context.openImage,
      fileOf: ({ createdAt }) => join(this.directory, this.nextName(createdAt)),
      repository: {
        newest: newest && { file: newest.file, manifest: newest.manifest!, onUnreadable },
        deltas: {
          imageOf: (file) => similar?.disks[file]?.path ?? null,
          reply: (answer) => this.digests.write(answer),
        },
        ...(this.order.isClosed === true && { createdAt: () => new Date().toISOString() }),
        beforePublishing: () => void requireOwner(this.directory, this.order.cluster, id),
        fieldsOf: (file) => ({ repository: id, timing: timingAfter(points, timeOfName(basename(file))) }),
      },
    };
  }

  /** A small difference between the hosts' clocks does not disturb the order of the names. */
  private nextName(createdAt: string): string {
    const created = Date.parse(createdAt);
    if (Math.abs(created - Date.now()) > bounds.backupClockSkewMs)
      this.context.warn(
        `warning: a clock is wrong: the backup is from ${createdAt}, and the target has ${new Date().toISOString()}`,
      );
    const last = this.points.at(-1)?.at ?? 0;
    let at = last - created < bounds.backupClockSkewMs ? Math.max(created, last) : created;
    while (this.catalog.isTaken(nameAt(at))) at += nameStepMs;
    return nameAt(at);
  }

  /** The retry of a failed backup verifies only what has become due since the last attempt. */
  private async verifyDue(verifier: Verifier, newest: Point): Promise<void> {
    const marker = join(this.directory, verifiedMarker);
    const attemptAt = lstatSync(marker, { throwIfNoEntry: false })?.mtimeMs;
    const minBytes = attemptAt === undefined ? bounds.backupVerifyMinBytes : 0;
    await verifier.verifyDue(Date.now() - (attemptAt ?? newest.at), minBytes);
    tryRemove(marker);
    // Damage that could not be recorded has to be found again.
    if (verifier.damaged.size === 0) setMarker(marker);
  }

  private async verify(run: (verifier: Verifier) => Promise<unknown>): Promise<void> {
    const verifier = new Verifier(this.catalog, this.context);
    await run(verifier);
    if (verifier.damaged.size > 0) this.catalog = this.catalog.reloaded(verifier.damaged);
  }

  /** Its failure fails no backup. During a restore or a verification it is left to the next backup. */
  private async prune(merge: (pruner: Pruner) => Promise<void>): Promise<void> {
    const pruner = new Pruner(this.catalog, this.context);
    let lock: Lock | null = null;
    using _ = onExit(() => lock?.release());
    try {
      lock = lockForPruning(this.directory);
      const points = lock && this.expiring();
      if (points === null) return;
      pruner.expire(points);
      this.pruned += points.length;
      await merge(pruner);
      this.catalog = pruner.catalog;
    } catch (error) {
      const { code, detail } = asFalconError(error);
      if (code === 'INTERRUPTED') throw error;
      this.context.warn(`warning: pruning has failed: ${detail}`);
      this.catalog = pruner.catalog.reloaded();
    }
  }
}

/** null: its chain is long enough. Throws why no point can build on it. */
function baseOf(catalog: Catalog, { name, file, at, problem, manifest, disks }: Point): Base | null {
  const read = (path: string): string | null =>
    byName(path) !== null && lstatSync(path).size <= bounds.backupHistoryMaxBytes
      ? readFileSync(path, 'utf8')
      : null;
  const later = catalog.listed.find(
    (point) => point.manifest === null && !point.foreign && point.at > at && point.at <= Date.now(),
  );
  const why = problem ?? later?.problem;
  if (why != null) throw new Error(why);
  if (read(join(catalog.directory, damagedChainFile)) === name) throw new Error('it was found damaged');
  if (disks.some((disk) => catalog.withBacking([disk]).length >= bounds.backupChainMax)) return null;
  return baseSchema.parse({
    history: historyOf(file, manifest!),
    disks: manifest!.vm.disks.map((disk) => disk.name),
    files: manifest!.files,
  });
}
