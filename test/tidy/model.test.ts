/** The model follows the code. `make check` verifies it with test/model/check. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

import { transitions } from '../../src/backups/backup.js';
import { repositoryRoot } from '../../src/lib/root.js';

const directory = join(repositoryRoot, 'test/model');
const model = readFileSync(join(directory, 'falcon.pml'), 'utf8');

void t.test("the model has an action for each of the core's transitions", async (t) => {
  t.same(
    Object.keys(transitions).filter((name) => !model.includes(`, "${name}", i,`)),
    [],
  );
});

void t.test('the check looks for every planted error', async (t) => {
  const searches = readFileSync(join(directory, 'check'), 'utf8')
    .match(/^(for error|fails) .*/gm)!
    .join();
  for (const [, error] of model.matchAll(/^#ifdef (\w+)/gm)) t.match(searches, new RegExp(`\\b${error}\\b`));
});
