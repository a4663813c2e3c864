/** A directory with the backup points of one VM (points.ts), opened to receive the next one. */
import { createHash, randomUUID } from 'node:crypto';
import { existsSync, readdirSync, readFileSync, realpathSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';

import { z } from 'zod';

import { takeLock } from '../../adapters/lock.js';
import type { Lock } from '../../adapters/lock.js';
import { requireBackupTools } from '../../adapters/snapshot/backup-tool.js';
import { historySuffix } from '../../api/backup-manifest.js';
import type { BackupManifest } from '../../api/backup-manifest.js';
import { isDiskHistory } from '../../guest/disk-changes.js';
import type { DiskHistory } from '../../guest/disk-changes.js';
import { bounds } from '../../lib/bounds.js';
import { asFalconError, FalconError, messageOf } from '../../lib/errors.js';
import { readRecord, readText, replaceFile } from '../../lib/forced-file.js';
import type { Interrupt } from '../../lib/interrupt.js';
import { makePrivate } from '../../lib/private.js';
import type { StepProgress } from '../progress.js';
import { requireSizes } from './backup-files.js';
import { storeBackup } from './backup-store.js';
import type { Stored } from './backup-store.js';
import { chainOf, listPoints, manifestOf, nameAt, repositoryFile } from './points.js';
import { removePoints, tidy } from './prune.js';
import { expired } from './retention.js';
import type { Retention } from './retention.js';

export interface RepositoryOrder {
  readonly cluster: string;
  /** The repository has to exist, with this id; null: it is made if need be. */
  readonly id: string | null;
  /** Begin a new chain. */
  readonly full: boolean;
  /** null: nothing is pruned. */
  readonly retention: Retention | null;
}

/** What a sender has to know of the newest point. */
export const baseSchema = z.object({
  history: z.custom<DiskHistory>(isDiskHistory),
  disks: z.array(z.string()),
  files: z.array(z.object({ suffix: z.string(), sha256: z.string() })),
});
export type Base = z.infer<typeof baseSchema>;

export interface Received extends Stored {
  /** How many points have expired. */
  readonly pruned: number;
}

/** On this machine, or on another (repository-link.ts). */
export interface OpenRepository {
  readonly id: string;
  /** null: the next point is a full one. */
  readonly base: Base | null;
  /** Once. Errors: those of storeBackup; BACKUP_FAILED or BACKUP_INVALID also if pruning fails. */
  receive(stream: AsyncIterable<Buffer>, onProgress: StepProgress): Promise<Received>;
  close(): void;
}

const pruneLock = '.prune-lock';
/** Names the newest point of a chain that was found damaged. */
const damagedFile = '.damaged';

const identitySchema = z.object({ version: z.literal(1), id: z.string(), cluster: z.string() });
type Identity = z.infer<typeof identitySchema>;

/** Errors: BACKUP_REFUSED, NOT_PRIVATE, LOCK_UNUSABLE, CONFIG_UNREADABLE. */
export function openRepository(
  given: string,
  order: RepositoryOrder,
  say: (line: string) => void,
): OpenRepository {
  requireBackupTools();
  const directory = prepare(given, order);
  const lock = takeLock(join(directory, '.lock'));
  if (lock === null) throw new FalconError('BACKUP_REFUSED', `another backup is writing to ${directory}`);
  try {
    const { id } = identify(directory, order);
    const newest = order.full ? null : newestOf(directory, say);
    const receive = async (stream: AsyncIterable<Buffer>, onProgress: StepProgress): Promise<Received> => {
      // What a killed pruning has left may be in the way.
      await unlessRead(directory, () => Promise.resolve(tidy(directory)));
      const fileOf = ({ createdAt }: { createdAt: string }): string =>
        join(directory, nextName(directory, createdAt));
      const stored = await storeBackup(
        stream,
        { format: 'qcow2', fileOf, repository: { newest } },
        onProgress,
      );
      return {
        ...stored,
        pruned: (await unlessRead(directory, () => prune(directory, order.retention, onProgress))) ?? 0,
      };
    };
    return { id, base: newest?.base ?? null, receive, close: () => lock.release() };
  } catch (error) {
    lock.release();
    throw error;
  }
}

/** Runs `read` while no pruning replaces an image. One who may not write to the repository reads at that risk. */
export async function whileUnpruned<T>(
  directory: string,
  interrupt: Interrupt,
  read: () => Promise<T>,
): Promise<T> {
  let lock: Lock | null = null;
  try {
    while (
      existsSync(join(directory, pruneLock)) &&
      (lock = takeLock(join(directory, pruneLock), { anyOwner: true })) === null
    ) {
      await interrupt.pause(bounds.statusWatchMs);
      interrupt.check();
    }
  } catch (error) {
    if (asFalconError(error).code !== 'LOCK_UNUSABLE') throw error;
  }
  try {
    return await read();
  } finally {
    lock?.release();
  }
}

/** Returns null without running `work` while a restore or a verification is under way. The next backup makes up for it. */
async function unlessRead<T>(directory: string, work: () => Promise<T>): Promise<T | null> {
  const lock = takeLock(join(directory, pruneLock));
  if (lock === null) return null;
  try {
    return await work();
  } finally {
    lock.release();
  }
}

async function prune(
  directory: string,
  retention: Retention | null,
  onProgress: StepProgress,
): Promise<number> {
  try {
    tidy(directory);
    const points = listPoints(directory);
    const gone = retention === null ? [] : expired(points, retention);
    const damaged = await removePoints(directory, gone, () => onProgress('removing expired points'));
    const { file } = points.at(-1)!;
    const needed = manifestOf(file).files.flatMap((one) => chainOf(file, one).map(({ path }) => path));
    const shared = damaged.find(({ point }) => needed.some((path) => path.startsWith(point.file)));
    if (shared === undefined) return gone.length - damaged.length;
    markDamaged(file);
    throw new FalconError(
      'BACKUP_INVALID',
      `${shared.detail}; the new point builds on it, so the next backup is a full one`,
    );
  } catch (error) {
    const { code, message } = asFalconError(error);
    // A copy that has filled the disk must not stay.
    tidy(directory);
    if (code === 'INTERRUPTED' || code === 'BACKUP_INVALID') throw error;
    throw new FalconError('BACKUP_FAILED', `the new point is stored, but pruning failed: ${message}`, {
      cause: error,
    });
  }
}

/** No later point builds on this one. */
function markDamaged(file: string): void {
  replaceFile(join(dirname(file), damagedFile), basename(file));
}

/** The clocks of two hosts may differ a little. A point from the future would make the true ones expire. Errors: BACKUP_REFUSED. */
function nextName(directory: string, createdAt: string): string {
  const at = Math.max(Date.parse(createdAt), (listPoints(directory).at(-1)?.at ?? 0) + 1000);
  if (at <= Math.min(Date.now(), Date.parse(createdAt)) + bounds.backupClockSkewMs) return nameAt(at);
  const times = `the backup is from ${createdAt}, it is ${new Date().toISOString()} here`;
  throw new FalconError('BACKUP_REFUSED', `a clock is wrong: ${times}, and its point would be ${nameAt(at)}`);
}

/** Returns its real path. */
function prepare(directory: string, { id }: RepositoryOrder): string {
  const exists = existsSync(join(directory, repositoryFile));
  if (id !== null && !exists)
    throw new FalconError(
      'BACKUP_REFUSED',
      `${directory} has no repository: mount it, or make a new one with falcon schedule --to`,
    );
  if (!existsSync(dirname(directory)))
    throw new FalconError('BACKUP_REFUSED', `there is no directory ${dirname(directory)}; make it first`);
  const real = existsSync(directory)
    ? realpathSync(directory)
    : join(realpathSync(dirname(directory)), basename(directory));
  makePrivate(real);
  const other = exists ? undefined : readdirSync(real).find((name) => !/^(\.|lost\+found$)/.test(name));
  if (other !== undefined)
    throw new FalconError(
      'BACKUP_REFUSED',
      `${directory} holds other files, such as ${other}; give the VM a directory of its own`,
    );
  return real;
}

function identify(directory: string, { cluster, id }: RepositoryOrder): Identity {
  const path = join(directory, repositoryFile);
  const known = readRecord(path, (value): value is Identity => identitySchema.safeParse(value).success);
  const identity = known ?? { version: 1, id: randomUUID(), cluster };
  if (known === null) replaceFile(path, `${JSON.stringify(identity)}\n`);
  if (identity.cluster !== cluster)
    throw new FalconError(
      'BACKUP_REFUSED',
      `${directory} holds the backups of another VM, ${identity.cluster}`,
    );
  if (id !== null && identity.id !== id)
    throw new FalconError(
      'BACKUP_REFUSED',
      `${directory} is another repository than the schedule's; run falcon schedule --to`,
    );
  return identity;
}

interface Newest {
  readonly file: string;
  readonly manifest: BackupManifest;
  readonly base: Base;
}

/** null: there is none that a new point could build on. */
function newestOf(directory: string, say: (line: string) => void): Newest | null {
  const file = listPoints(directory).at(-1)?.file;
  if (file === undefined) return null;
  try {
    if (readText(join(directory, damagedFile)) === basename(file)) throw new Error('it was found damaged');
    const manifest = manifestOf(file);
    requireSizes(manifest.files.flatMap((one) => chainOf(file, one)));
    const text = readFileSync(`${file}${historySuffix}`);
    if (createHash('sha256').update(text).digest('hex') !== manifest.history)
      throw new Error(`wrong checksum: ${file}${historySuffix}`);
    const disks = manifest.vm.disks.map(({ name }) => name);
    const history: unknown = JSON.parse(text.toString());
    return { file, manifest, base: baseSchema.parse({ history, disks, files: manifest.files }) };
  } catch (error) {
    say(`warning: this backup is a full one, since the last point is unusable: ${messageOf(error)}`);
    return null;
  }
}
