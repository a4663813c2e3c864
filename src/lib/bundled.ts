/** Files that the package brings, and that a checkout takes from its Debian. */
import { existsSync } from 'node:fs';
import { join } from 'node:path';

import { repositoryRoot } from './root.js';

function bundledOr(bundled: string, ofSystem: string): string {
  const path = join(repositoryRoot, bundled);
  return existsSync(path) ? path : ofSystem;
}

export const ovmfDirectory = bundledOr('ovmf', '/usr/share/OVMF');
export const swtpmProgram = bundledOr('swtpm/swtpm', '/usr/bin/swtpm');
