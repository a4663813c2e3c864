/** The generated reference agrees with the source. */
import { existsSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import t from 'tap';

import { fieldsOf } from '../../tools/reference/fields.js';
import { referencePages } from '../../tools/reference/pages.js';
import { configSchema } from '../../src/api/config/config.js';
import { repositoryRoot } from '../../src/lib/root.js';

const pages = Object.entries(await referencePages());

void t.test('docs/reference is up to date', (t) => {
  for (const [name, text] of pages) {
    const path = join(repositoryRoot, name);
    if (existsSync(path) && readFileSync(path, 'utf8') === text) t.pass(name);
    else t.fail(`${name} is out of date: run "make reference" and commit the result`);
  }
  t.end();
});

void t.test('its links lead to files', (t) => {
  for (const [name, text] of pages)
    for (const [, target = ''] of text.matchAll(/\]\(([^)#:]+)[)#]/g))
      t.ok(existsSync(join(repositoryRoot, dirname(name), target)), `${name} links to ${target}`);
  t.end();
});

void t.test('every configuration field has a description', (t) => {
  const undescribed = fieldsOf(configSchema).filter(({ description }) => description === '');
  t.same(
    undescribed.map(({ path }) => path),
    [],
    'add .describe() to these',
  );
  t.end();
});
