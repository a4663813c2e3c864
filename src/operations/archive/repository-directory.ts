/** The directory of a repository: whose it is, and its locks. */
import { createHash, randomUUID } from 'node:crypto';
import {
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  realpathSync,
  renameSync,
  statfsSync,
  statSync,
} from 'node:fs';
import { basename, dirname, join } from 'node:path';

import * as z from 'zod';

import { type Lock, takeLock } from '../../adapters/lock.js';
import { type BackupManifest, manifestSuffix } from '../../api/archive/manifest.js';
import { machineIdentity, type MachineIdentity } from '../../api/archive/repository-state.js';
import type { Ownership } from '../../guest/tenure.js';
import { bounds } from '../../lib/bounds.js';
import { asFalconError, errnoOf, FalconError, messageOf } from '../../lib/errors.js';
import { syncDirectory, writeForced } from '../../lib/forced-file.js';
import type { Interrupt } from '../../lib/interrupt.js';
import { requirePrivate, squashedOwner } from '../../lib/private.js';
import { monotonicMs } from '../../lib/time.js';
import { tryRemove } from './point-records.js';
import { manifestOf, pointOfName } from './points.js';

const repositoryFile = 'repository.json';
/** Whoever adds or removes points holds the first. Pruning also holds the second, as restores and verifications do. */
const writeLock = '.lock';
const pruneLock = '.prune-lock';
/** Held for the moment in which the owner or the policy changes. A promotion thus never waits for a backup. */
const stateLock = '.state-lock';
const stateScratch = '.falcon-state';
/** A forced command has received points here, so pruning on this machine keeps to the same retention. */
export const closedMarker = '.falcon-closed';
/** Only the holder of the write lock uses these names. */
export const scratchFiles = { image: '.merging', record: '.falcon-record' } as const;

/** Earlier releases write no checksum. */
const identitySchema = z.object({
  version: z.int(),
  id: z.string(),
  cluster: z.string(),
  /** The clusters that have owned it before. */
  former: z.array(z.string()).optional(),
  /** Grows with each change of owner. It follows the clock, so that it still does after this file was lost. */
  term: z.int().nonnegative().optional(),
  sha256: z.string().optional(),
});
type Identity = z.infer<typeof identitySchema>;
/** Releases that know only the first would never prune the points of a former owner. */
const versions = { oneOwner: 1, continued: 2 } as const;

/** null: unknown. */
export interface Owner {
  readonly id: string | null;
  readonly cluster: string | null;
  readonly former?: readonly string[] | undefined;
}

/** Whether a point with this manifest was made in the owner's repository. */
export function isOwnPoint({ id, cluster, former = [] }: Owner, manifest: BackupManifest): boolean {
  const isOfOwner = manifest.cluster === cluster || former.includes(manifest.cluster);
  return manifest.history !== undefined && (isOfOwner || manifest.repository === id);
}

/** Errors: BACKUP_INVALID if it is no repository. */
export function ownerOf(directory: string): Owner {
  const owner = findOwner(directory);
  if (owner !== null) return owner;
  throw new FalconError(
    'BACKUP_INVALID',
    `${directory} is no backup repository: it has no ${repositoryFile}`,
  );
}

/** An owner that is only inferred from the points may be a former one, so it is unknown here. Errors: as `ownerOf`. */
export function ownershipOf(directory: string): Ownership {
  const identity = readIdentity(directory);
  if (identity === null) return { id: ownerOf(directory).id, owner: null, former: [], term: 0 };
  const { id, cluster, former = [], term = former.length } = identity;
  return { id, owner: cluster, former, term };
}

export function isRepository(directory: string): boolean {
  return findOwner(directory) !== null;
}

function findOwner(directory: string): Owner | null {
  if (!existsSync(directory) || !statSync(directory).isDirectory()) return null;
  const unknown = existsSync(join(directory, repositoryFile)) ? { id: null, cluster: null } : null;
  return readIdentity(directory) ?? ownerByPoints(directory) ?? unknown;
}

/** null: it is missing or damaged. */
function readIdentity(directory: string): Identity | null {
  const path = join(directory, repositoryFile);
  try {
    const status = statSync(path);
    if (!status.isFile() || status.size > bounds.configMaxBytes) return null;
    const identity = identitySchema.parse(JSON.parse(readFileSync(path, 'utf8')));
    return identity.sha256 === undefined || identity.sha256 === digestOf(identity) ? identity : null;
  } catch {
    return null;
  }
}

function digestOf({ version, id, cluster }: Identity): string {
  return createHash('sha256')
    .update(JSON.stringify([version, id, cluster]))
    .digest('hex');
}

function ownerByPoints(directory: string): Owner | null {
  const manifest = newestManifest(directory, ({ history }) => history !== undefined);
  return manifest && { id: manifest.repository ?? null, cluster: manifest.cluster };
}

function newestManifest(
  directory: string,
  suits: (manifest: BackupManifest) => boolean,
): BackupManifest | null {
  const manifests = readdirSync(directory).filter((name) => name === `${pointOfName(name)}${manifestSuffix}`);
  for (const name of manifests.sort().reverse()) {
    try {
      const manifest = manifestOf(join(directory, pointOfName(name)!));
      if (suits(manifest)) return manifest;
    } catch {
      continue;
    }
  }
  return null;
}

/** Makes the directory unless `id` is given. Errors: BACKUP_REFUSED, NOT_PRIVATE. */
export function prepareDirectory(directory: string, id: string | null): void {
  const refusal = (why: string): FalconError => new FalconError('BACKUP_REFUSED', why);
  if (!existsSync(dirname(directory)) && id === null)
    throw refusal(`there is no directory ${dirname(directory)}; make it first`);
  if (isRepository(directory)) return;
  if (id !== null)
    throw refusal(`${directory} has no repository: mount it, or make a new one with falcon schedule --to`);
  try {
    if (!existsSync(directory) || !statSync(directory).isDirectory()) mkdirSync(directory, { mode: 0o700 });
  } catch (error) {
    const isSquashed = errnoOf(error) === 'EACCES' && process.geteuid?.() === 0;
    const hint = isSquashed
      ? `; with root_squash, make ${basename(directory)} on the server, for its anonymous user`
      : '';
    throw new FalconError('NOT_PRIVATE', `${messageOf(error)}${hint}`, { cause: error });
  }
  const other = readdirSync(directory).find((name) => !/^(\.|lost\+found$)/.test(name));
  if (other !== undefined)
    throw refusal(`${directory} holds other files, such as ${other}; give the VM a directory of its own`);
}

/** Returns its real path. Errors: BACKUP_REFUSED, NOT_PRIVATE. */
function requireWritable(given: string): string {
  const directory = realpathSync(given);
  requirePrivate(directory, squashedOwner(directory));
  if ((readIdentity(directory)?.version ?? 0) > versions.continued)
    throw new FalconError('BACKUP_REFUSED', `${directory} needs a newer Falcon`);
  return directory;
}

/** Runs `change`, which may call `replaceState`, while no other does. Errors: BACKUP_REFUSED, NOT_PRIVATE, LOCK_UNUSABLE. */
export function changingState<T>(directory: string, change: () => T): T {
  const path = join(requireWritable(directory), stateLock);
  const end = monotonicMs() + bounds.repositoryStateLockMs;
  let lock: Lock | null;
  while ((lock = takeLock(path, { anyOwner: true })) === null) {
    if (monotonicMs() >= end) throw new FalconError('BACKUP_REFUSED', `another command holds ${path}`);
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, bounds.pollMs);
  }
  using _ = lock;
  return change();
}

/** Within `changingState`. Errors: those of the file system. */
export function replaceState(path: string, value: object): void {
  replaceRecord(path, `${JSON.stringify(value)}\n`, stateScratch);
}

/** Removes the scratch files of a killed holder. `directory` is the real path. Errors: BACKUP_REFUSED, NOT_PRIVATE, LOCK_UNUSABLE. */
export function lockForWriting(given: string): { readonly directory: string; readonly lock: Lock } {
  const directory = requireWritable(given);
  const lock = takeLock(join(directory, writeLock), { anyOwner: true });
  if (lock === null) throw new FalconError('BACKUP_REFUSED', `another backup is writing to ${directory}`);
  for (const name of Object.values(scratchFiles)) tryRemove(join(directory, name));
  return { directory, lock };
}

/** Returns the repository's id. `id`: the one that it must have. Errors: BACKUP_REFUSED. */
export function requireOwner(directory: string, cluster: string, id: string | null): string {
  const known = findOwner(directory);
  if (known?.former?.includes(cluster) === true && known.cluster !== cluster)
    throw new FalconError(
      'BACKUP_REFUSED',
      `${known.cluster} has replaced ${cluster}, and taken ${directory}; fail back with falcon standby`,
    );
  if ((known?.cluster ?? cluster) !== cluster)
    throw new FalconError(
      'BACKUP_REFUSED',
      `${directory} holds the backups of another VM, ${known?.cluster}; if that was this VM, pass --continue`,
    );
  const identity = { version: versions.oneOwner, id: requireId(directory, known, id), cluster };
  const isSound = (): boolean => readIdentity(directory)?.sha256 !== undefined;
  if (isSound()) return identity.id;
  try {
    if (!changingState(directory, () => isSound() || void writeIdentity(directory, identity)))
      return identity.id;
  } catch (error) {
    // Pruning may yet make room.
    if (known === null || !isLackOfRoom(error)) throw error;
    return identity.id;
  }
  // A successor has written it meanwhile.
  return requireOwner(directory, cluster, id);
}

function requireId(directory: string, known: Owner | null, id: string | null): string {
  if (id !== null && (known?.id ?? id) !== id)
    throw new FalconError(
      'BACKUP_REFUSED',
      `${directory} is another repository than the schedule's; run falcon schedule --to`,
    );
  return known?.id ?? id ?? randomUUID();
}

interface Successor {
  readonly cluster: string;
  readonly id: string | null;
  /** It takes nothing if the repository is in a later term. Absent or null: in any. */
  readonly term?: number | null;
}

/** Gives the repository to another cluster of the same VM. A backup that is running then fails. Errors: BACKUP_REFUSED. */
export function changeOwner(directory: string, successor: Successor, machine: MachineIdentity): void {
  const owner = findOwner(directory)?.cluster;
  if (owner != null && owner !== successor.cluster)
    changingState(directory, () => handOver(directory, successor, machine));
}

function handOver(directory: string, successor: Successor, { mac, uuid }: MachineIdentity): void {
  const { cluster } = successor;
  const [known, { term }] = [ownerOf(directory), ownershipOf(directory)];
  if (known.cluster === null || known.cluster === cluster || term > (successor.term ?? term)) return;
  const id = requireId(directory, known, successor.id);
  const newest = newestManifest(directory, (manifest) => isOwnPoint(known, manifest));
  const saved = newest && machineIdentity(newest.vm);
  // VMs in network namespaces all have the same MAC address.
  if (saved !== null && (saved.uuid !== null && uuid !== null ? saved.uuid !== uuid : saved.mac !== mac))
    throw new FalconError(
      'BACKUP_REFUSED',
      `${directory} holds the backups of ${known.cluster}, which has another UUID or MAC address; give this VM a directory of its own`,
    );
  const former = [...(known.former ?? []).filter((one) => one !== cluster), known.cluster];
  const next = Math.max(term + 1, (successor.term ?? 0) + 1, Date.now());
  writeIdentity(directory, { version: versions.continued, id, cluster, former, term: next });
}

function writeIdentity(directory: string, identity: Identity): void {
  replaceState(join(directory, repositoryFile), { ...identity, sha256: digestOf(identity) });
}

/** Atomic and durable. The caller holds the write lock. Errors: those of the file system. */
export function replaceRecord(path: string, text: string, scratchName: string = scratchFiles.record): void {
  const scratch = join(dirname(path), scratchName);
  try {
    tryRemove(scratch);
    writeForced(scratch, text, 'wx');
    renameSync(scratch, path);
    syncDirectory(dirname(path));
  } catch (error) {
    tryRemove(scratch);
    throw error;
  }
}

/** null: a restore or a verification is under way. Errors: LOCK_UNUSABLE. */
export function lockForPruning(directory: string): Lock | null {
  return takeLock(join(directory, pruneLock), { anyOwner: true });
}

/** Runs `read` while no pruning replaces an image. One who may not write to the repository reads at that risk. */
export async function whileUnpruned<T>(
  directory: string,
  interrupt: Interrupt,
  read: () => Promise<T>,
): Promise<T> {
  let lock: Lock | null = null;
  try {
    while (existsSync(join(directory, pruneLock)) && (lock = lockForPruning(directory)) === null) {
      await interrupt.pause(bounds.statusWatchMs);
      interrupt.check();
    }
  } catch (error) {
    if (asFalconError(error).code !== 'LOCK_UNUSABLE') throw error;
  }
  using _ = lock;
  return await read();
}

/** Some network file systems report no size at all. */
export function freeBytes(directory: string): number {
  const { blocks, bavail, bsize } = statfsSync(directory);
  return blocks === 0 ? Infinity : bavail * bsize;
}

/** By its text, since the error may come from qemu-img or over ssh. */
export function isLackOfRoom(error: unknown): boolean {
  return /no space left|quota exceeded|EDQUOT|system error -122/i.test(messageOf(error));
}
