/** The backups' core, as text: test/scenario/backups/*.txt. UPDATE=1 rewrites the traces. */
import { readdirSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

import { transitions } from '../../src/backups/backup.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { Primary } from './primary.js';
import { runBlocks } from './runner.js';

const directory = join(repositoryRoot, 'test/scenario/backups');
const seen = new Set<string>();

for (const file of readdirSync(directory).sort()) {
  void t.test(file, async (t) => {
    const update = process.env['UPDATE'] === '1';
    const primary = new Primary();
    for (const block of runBlocks(join(directory, file), update, (commands) => primary.block(commands))) {
      if (update) t.notMatch(block.actual, /^ERROR/m, block.commands);
      else t.equal(block.actual, block.expected, block.commands);
      for (const [word] of block.actual.matchAll(/^\w+/gm)) seen.add(word);
    }
  });
}

void t.test('the scenarios show every transition', async (t) => {
  t.same(
    Object.keys(transitions).filter((name) => !seen.has(name)),
    [],
  );
});
