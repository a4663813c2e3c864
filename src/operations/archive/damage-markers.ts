/** Records that a file of a repository is damaged, for this release and for earlier ones that still write to it. */
import { rmSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';

import { Catalog } from './catalog.js';
import { damagedSuffix, setMarker } from './point-records.js';

/** Names the newest point of a chain that was found damaged. Earlier releases read and write no other marker. */
export const damagedChainFile = '.damaged';

/** `paths`: the names of one file. false: the directory does not take their markers. */
export function markDamaged(paths: readonly string[]): boolean {
  const isMarked = paths.every((path) => setMarker(`${path}${damagedSuffix}`));
  try {
    markChain(new Catalog(dirname(paths[0]!), paths));
  } catch {
    // The target is full or read-only, or the file was copied out of a repository.
  }
  return isMarked;
}

function markChain({ directory, all }: Catalog): void {
  // Earlier releases build on the last point by name.
  const newest = all.toSorted((a, b) => a.at - b.at).at(-1);
  if (newest?.problem == null) return;
  const path = join(directory, damagedChainFile);
  // Root may be verifying another user's repository: follow no link, and let the owner read it.
  rmSync(path, { force: true });
  writeFileSync(path, newest.name, { flag: 'wx', mode: 0o644, flush: true });
}
