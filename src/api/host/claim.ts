/**
 * A cluster's resources outside its directory, shared memory and network namespaces, are named after the
 * cluster, and a copy of the directory has the same name. So the shared-memory folder records which directory
 * runs the cluster on this machine. A command on any other directory leaves those resources alone while a
 * process of the owner is alive.
 */
import { lstatSync, readFileSync, readlinkSync, renameSync, rmSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';

import { errnoOf, FalconError } from '../../lib/errors.js';
import { makePrivate } from '../../lib/private.js';
import { findOwn } from '../../lib/process-identity.js';
import { hasOpen, hasWords } from '../../lib/processes.js';
import { shmDirectory } from '../directory/cluster.js';

interface Claimant {
  /** Absolute, with symbolic links resolved. */
  readonly directory: string;
  readonly config: { readonly cluster: string };
}

/** Errors: CLUSTER_ELSEWHERE if the cluster runs from another directory. */
export function refuseElsewhere({ directory, config }: Claimant): void {
  const owner = ownerOf(config.cluster);
  if (owner === null || owner === directory || !runsFrom(owner)) return;
  throw new FalconError('CLUSTER_ELSEWHERE', `${config.cluster} runs from ${owner}, not ${directory}`);
}

/** Whatever the cluster makes outside its directory from now on belongs to this one. Errors: CLUSTER_ELSEWHERE, NOT_PRIVATE. */
export function claimCluster(place: Claimant): void {
  refuseElsewhere(place);
  const folder = shmDirectory(place.config.cluster);
  makePrivate(folder);
  const unfinished = join(folder, `owner.${process.pid}`);
  rmSync(unfinished, { force: true });
  // A link takes no block of a full tmpfs.
  symlinkSync(place.directory, unfinished);
  renameSync(unfinished, join(folder, 'owner'));
}

function ownerOf(cluster: string): string | null {
  try {
    const path = join(shmDirectory(cluster), 'owner');
    // Release 0.4.0 writes a file.
    return lstatSync(path).isSymbolicLink() ? readlinkSync(path) : readFileSync(path, 'utf8');
  } catch (error) {
    if (errnoOf(error) === 'ENOENT') return null;
    throw error;
  }
}

/** Whether a daemon of that directory lives, or is being started. A directory that has moved leaves neither. */
function runsFrom(directory: string): boolean {
  const matches = (args: readonly string[], pid: number): boolean =>
    hasWords(args, ['--dir', directory]) || hasOpen(pid, launchLock(directory));
  return findOwn({ owner: 'operator', program: 'node', matches }).length > 0;
}

/** Held while daemons are started. */
export function launchLock(directory: string): string {
  return join(directory, 'launch.lock');
}
