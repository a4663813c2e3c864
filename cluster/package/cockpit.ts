/** Writes Falcon's package for Cockpit: node dist/cluster/package/cockpit.js DIRECTORY */
import { mkdirSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';

import { cockpitFiles } from './cockpit-files.js';

const [directory] = process.argv.slice(2);
if (directory === undefined) throw new Error('usage: cockpit.js DIRECTORY');
for (const [name, text] of cockpitFiles()) {
  const path = join(directory, name);
  mkdirSync(dirname(path), { recursive: true });
  writeFileSync(path, text);
}
