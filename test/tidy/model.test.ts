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

void t.test("the model's page lists each planted error with its property", async (t) => {
  const page = readFileSync(join(repositoryRoot, 'docs/internals/model.md'), 'utf8');
  const planted = readFileSync(join(directory, 'planted'), 'utf8');
  t.same(
    [...page.matchAll(/^\| `([A-Z_]+)` \| (.+?) \|/gm)].map((row) => row.slice(1)),
    [...planted.matchAll(/^(\w+) +\w+ +(.+)/gm)].map((row) => row.slice(1)),
  );
});
