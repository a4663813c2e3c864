/** `falcon --version`: the release, the commit that it was built from, and its protocol versions. */
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';

import { formats, rangeText, version } from '../lib/formats.js';
import type { Output } from '../operations/output.js';

/** The build writes `dist/commit`, unless the sources are not in a git checkout. */
function commitOf(root: string): string {
  const path = join(root, 'dist/commit');
  const commit = existsSync(path) ? readFileSync(path, 'utf8').trim() : '';
  return commit === '' ? 'unknown' : commit;
}

/** Scripts compare `$(falcon --version)` with other versions, so the details go to standard error. */
export function printVersion(root: string, output: Pick<Output, 'out' | 'say'>): void {
  output.out(version);
  output.say(`commit ${commitOf(root)}, protocol ${rangeText(formats.protocol)}`);
}
