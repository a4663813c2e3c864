/**
 * Folders that nobody else can change. What a root process finds in a folder, it reads, runs and removes as root; so whoever
 * can put something there, or put another folder in its place, could do all that.
 *
 * A folder that is private stays so: its name can only be given to another by those who may write the folders above, and
 * these are looked at, too. So its files may be opened by their paths.
 */
import { randomUUID } from 'node:crypto';
import { closeSync, fstatSync, lstatSync, mkdirSync, openSync, rmSync, type Stats } from 'node:fs';
import { join } from 'node:path';

import { errnoOf, FalconError, messageOf } from './errors.js';

const writableBy = { group: 0o020, all: 0o002 } as const;
const sticky = 0o1000;

/** This process, root, and whoever became root by sudo: they may do all that this process does, anyway. */
export function isTrusted(uid: number): boolean {
  const self = process.geteuid?.() ?? uid;
  return uid === 0 || uid === self || (self === 0 && String(uid) === process.env['SUDO_UID']);
}

/** The user that this process acts as on one file system. */
export type MappedOwner = Pick<Stats, 'uid' | 'dev'>;

/** Who owns what this process creates in another user's folder: a share with root_squash maps it. null: there is no such mapping. */
export function squashedOwner(folder: string): MappedOwner | null {
  const probe = join(folder, `.falcon-owner-${randomUUID()}`);
  try {
    if (lstatSync(folder).uid === process.geteuid?.() && whyNotPrivate(folder) === null) return null;
    const fd = openSync(probe, 'wx', 0o600);
    const { uid, dev } = fstatSync(fd);
    closeSync(fd);
    rmSync(probe);
    return uid === process.geteuid?.() ? null : { uid, dev };
  } catch {
    return null;
  }
}

function writableByOthers({ mode, uid, gid }: Stats): boolean {
  // Debian gives each user a group of the same number, and nobody else is in it.
  const byGroup = (mode & writableBy.group) !== 0 && gid !== 0 && gid !== uid;
  return byGroup || (mode & writableBy.all) !== 0;
}

/**
 * Why somebody else could change what is in the folder, or put another in its place; null: nobody can. From the top down, so that
 * what was found to be private cannot be exchanged any more. A link counts as somebody else's choice. `path` is absolute, and
 * need not be there yet.
 * Errors: those of the file system.
 */
export function whyNotPrivate(path: string, self: MappedOwner | null = null): string | null {
  const names = path.split('/').filter((name) => name !== '');
  for (let depth = 0; depth <= names.length; depth++) {
    const at = `/${names.slice(0, depth).join('/')}`;
    const inside = depth < names.length ? `, which ${path} is in` : '';
    const folder = lstatSync(at, { throwIfNoEntry: false });
    if (folder === undefined) return null;
    if (folder.isSymbolicLink()) return `${at} is a symbolic link${inside}`;
    if (!folder.isDirectory()) return `${at} is no folder${inside}`;
    const isOwn = folder.uid === self?.uid && folder.dev === self.dev;
    if (!isOwn && !isTrusted(folder.uid)) return `${at} belongs to user ${folder.uid}${inside}`;
    // Where all may write and the sticky bit is set, only owners rename and remove; but anybody may add.
    if (writableByOthers(folder) && (inside === '' || (folder.mode & sticky) === 0))
      return `other users may write ${at}${inside}`;
  }
  return null;
}

/** Errors: NOT_PRIVATE. */
export function requirePrivate(path: string, self: MappedOwner | null = null): void {
  let why: string | null;
  try {
    why = whyNotPrivate(path, self);
  } catch (error) {
    why = messageOf(error);
  }
  if (why !== null) throw new FalconError('NOT_PRIVATE', why);
}

/** Makes the folder if it is missing, for this user alone. Errors: NOT_PRIVATE. */
export function makePrivate(path: string): void {
  try {
    mkdirSync(path, { mode: 0o700 });
  } catch (error) {
    if (errnoOf(error) !== 'EEXIST') throw new FalconError('NOT_PRIVATE', messageOf(error), { cause: error });
  }
  requirePrivate(path);
}
