/** Writes docs/reference. `make reference` runs it. */
import { mkdirSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';

import { repositoryRoot } from '../../src/lib/root.js';
import { referencePages } from './pages.js';

for (const [name, text] of Object.entries(await referencePages())) {
  const path = join(repositoryRoot, name);
  mkdirSync(dirname(path), { recursive: true });
  writeFileSync(path, text);
}
