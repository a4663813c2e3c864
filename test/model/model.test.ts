/** The model holds, and its planted errors are found. */
import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

import { transitions } from '../../src/backups/backup.js';
import { repositoryRoot } from '../../src/lib/root.js';

const directory = join(repositoryRoot, 'test/model');
const model = readFileSync(join(directory, 'falcon.pml'), 'utf8');
t.setTimeout(1_200_000);

void t.test("the model has an action for each of the core's transitions", async (t) => {
  t.same(
    Object.keys(transitions).filter((name) => !model.includes(`, "${name}", i,`)),
    [],
  );
});

void t.test('spin finds the planted errors, and no other', async (t) => {
  const report = execFileSync(join(directory, 'check'), { encoding: 'utf8' });
  for (const [, error] of model.matchAll(/^#ifdef (\w+)/gm))
    t.match(report, new RegExp(`^${error}: \\w`, 'm'));
  t.match(report, /^leases: no violation/m);
  t.match(report, /^input: no violation/m);
  t.match(report, /^output: no violation/m);
});
