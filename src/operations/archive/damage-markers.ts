/** Records that a file of a repository is damaged. */
import { damagedSuffix, setMarker } from './point-records.js';

/** Names the newest point of a chain that a release before 0.4.0 has found damaged. It is only read. */
export const damagedChainFile = '.damaged';

/** `paths`: the names of one file. false: the directory does not take their markers. */
export function markDamaged(paths: readonly string[]): boolean {
  return paths.every((path) => setMarker(`${path}${damagedSuffix}`));
}
