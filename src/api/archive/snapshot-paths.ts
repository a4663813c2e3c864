/** Where a member keeps the VM's own repository, which holds the snapshots that were taken without a schedule. */
import { existsSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';

/** `directory`: the cluster's. A witness has only the index there. */
export function snapshotsIn(directory: string): string {
  return join(directory, 'snapshots');
}

export function snapshotIndexIn(repository: string): string {
  return join(repository, '.falcon-index.json');
}

export function isSnapshotRepository(path: string): boolean {
  return basename(path) === snapshotsIn('') && existsSync(join(dirname(path), 'falcon.json'));
}
