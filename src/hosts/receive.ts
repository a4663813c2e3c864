/** Unpacks what another machine sends on standard input: a cluster's directory, and its disk images. */
import { execFileSync, spawn } from 'node:child_process';
import { chmodSync, lstatSync, mkdirSync, readdirSync, renameSync, rmSync } from 'node:fs';
import { join } from 'node:path';

import { bounds } from '../lib/bounds.js';
import { FalconError, messageOf } from '../lib/errors.js';
import { onExit } from '../lib/on-exit.js';
import { arriving, makeUnpacking } from './requests.js';
import { requireHarmless, requirePlainFiles } from './restricted.js';
import { ArrivingDisks } from './storage.js';

/** Nothing that was refused or cut short is left for `accept`. Errors: those of unpack and requireHarmless. */
export async function receive(cluster: string, restricted: boolean): Promise<void> {
  const staging = makeUnpacking(cluster);
  {
    using _ = onExit(() => rmSync(staging, { recursive: true, force: true }));
    const folder = await unpack(staging, (unpacked) => {
      if (restricted) requireHarmless(unpacked, cluster);
    });
    renameSync(folder, arriving(cluster));
  }
  // The sender deletes its files next, so these must survive a power cut.
  execFileSync('sync', ['--file-system', arriving(cluster)]);
}

/** The configuration that names their place has been received, and checked. Errors: USAGE, those of unpack and requirePlainFiles. */
export async function receiveDisks(cluster: string): Promise<void> {
  const disks = ArrivingDisks.of(arriving(cluster));
  if (disks === null) throw new FalconError('USAGE', `${cluster} is not arriving with a storage directory`);
  await disks.receive((staging) => unpack(staging, requirePlainFiles));
}

/**
 * Returns a private folder in `staging`. An archive sets the mode of the folder that it is unpacked into, so `staging` keeps other
 * users out until the modes are reset. Errors: HOST_UNREACHABLE if not all of it comes, those of `check`.
 */
export async function unpack(staging: string, check: (folder: string) => void): Promise<string> {
  const folder = join(staging, 'content');
  mkdirSync(folder, { mode: 0o700 });
  const tar = ['tar', '--extract', '--no-same-owner', '--directory', folder];
  const child = spawn('prlimit', [`--data=${bounds.tarMemoryBytes}`, ...tar], {
    stdio: ['inherit', 'ignore', 'inherit'],
  });
  await new Promise<void>((resolve, reject) => {
    child.once('error', (error) =>
      reject(new FalconError('HOST_UNREACHABLE', messageOf(error), { cause: error })),
    );
    child.once('close', (code) =>
      code === 0 ? resolve() : reject(new FalconError('HOST_UNREACHABLE', `tar ended with ${code}`)),
    );
  });
  check(folder);
  resetModes(folder);
  return folder;
}

/** Symbolic links are not followed. */
function resetModes(path: string): void {
  const status = lstatSync(path);
  if (status.isSymbolicLink()) return;
  chmodSync(path, status.isDirectory() ? 0o700 : 0o600);
  if (status.isDirectory()) for (const name of readdirSync(path)) resetModes(join(path, name));
}
