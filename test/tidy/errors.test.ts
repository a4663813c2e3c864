/** The error table and the code that uses it agree. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';

import {
  asFalconError,
  errorTable,
  exitCodeTable,
  FalconError,
  formatError,
  isErrorCode,
  remoteError,
} from '../../src/lib/errors.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { pathMatches, sourceFiles } from '../support/sources.js';

const upper = '[A-Z][A-Z0-9]*(?:_[A-Z0-9]+)*';

const table = join(repositoryRoot, 'src/lib/errors.ts');

/** The remedies and the reference name every code, and use none. */
const users = sourceFiles(['src', 'native', 'cluster']).filter(
  (path) => path !== table && !pathMatches(path, /^(cluster\/reference\/|src\/lib\/remedies\.ts)/),
);

/** Where a code is written down, by language. */
const uses: readonly (readonly [ext: string, pattern: RegExp])[] = [
  ['.ts', new RegExp(`new FalconError\\(\\s*'(${upper})'`, 'g')],
  ['.ts', new RegExp(`\\bcode: '(${upper})'`, 'g')],
  ['.cc', new RegExp(`Status\\s*[({]\\s*"(${upper})"`, 'g')],
  ['.h', new RegExp(`Status\\s*[({]\\s*"(${upper})"`, 'g')],
  ['.cc', new RegExp(`return \\{"(${upper})",`, 'g')],
  ['', new RegExp(`falcon: (${upper}): `, 'g')],
];

void t.test('every code in the sources is in the table', (t) => {
  let found = 0;
  for (const path of users) {
    const text = readFileSync(path, 'utf8');
    for (const [ext, pattern] of uses) {
      if (!path.endsWith(ext)) continue;
      for (const [, code = ''] of text.matchAll(pattern)) {
        found++;
        if (!isErrorCode(code)) t.fail(`${path}: ${code} is not in src/lib/errors.ts`);
      }
    }
  }
  t.ok(found > 30, `${found} uses`);
  t.end();
});

void t.test('every code in the table is used somewhere', (t) => {
  const belowTable = readFileSync(table, 'utf8').split('export class FalconError')[1];
  const all = [belowTable, ...users.map((path) => readFileSync(path, 'utf8'))].join('\n');
  for (const code of Object.keys(errorTable)) t.ok(new RegExp(`\\b${code}\\b`).test(all), code);
  t.end();
});

void t.test('the rows', (t) => {
  const exits = new Set(exitCodeTable.map(([code]) => code));
  t.equal(exits.size, exitCodeTable.length, 'no exit code twice');
  for (const [code, row] of Object.entries(errorTable)) {
    t.match(code, new RegExp(`^${upper}$`));
    t.ok(['warning', 'error', 'fatal'].includes(row.severity), code);
    t.ok(exits.has(row.exit) && row.exit > 0, `${code} exits with a documented code`);
    t.match(row.text, /^[^.\n]+$/, `${code}: one clause, no full stop`);
  }
  const texts = Object.values(errorTable).map(({ text }) => text);
  t.equal(new Set(texts).size, texts.length, 'no wording twice');
  t.end();
});

void t.test('an error is one line', (t) => {
  const error = new FalconError('CONFIG_INVALID', 'must be\n  odd', { path: 'nodes[1].port' });
  t.equal(
    formatError(error),
    'falcon: CONFIG_INVALID: the configuration is not valid: nodes[1].port: must be odd',
  );
  t.same([error.exit, error.severity], [3, 'error']);
  t.equal(formatError(new Error('a\nb')), 'falcon: INTERNAL: internal error: a b');
  t.equal(formatError('text', 'falcond'), 'falcond: INTERNAL: internal error: text');
  t.equal(asFalconError(error), error);
  t.equal(formatError(new Error('a\x1b[2Jb')), 'falcon: INTERNAL: internal error: a [2Jb');
  const failing = Object.assign(new Error("EIO: i/o error, open '/srv/h1/lock'"), { code: 'EIO' });
  t.match(formatError(failing), /^falcon: STORAGE_FAILED: .*\/srv\/h1\/lock/);
  t.equal(
    remoteError('WAL_FAILED', 'the log could not be written: disk 1').message,
    'the log could not be written: disk 1',
  );
  t.equal(remoteError('WAL_FAILED', 'disk 1').detail, 'disk 1');
  t.same(
    [remoteError('NONSENSE', 'x').code, remoteError('NONSENSE', 'x').detail],
    ['INTERNAL', 'NONSENSE: x'],
  );
  t.equal(isErrorCode('toString'), false);
  t.end();
});

void t.test('a command in a message gets its arguments from falconCommand', (t) => {
  const spliced = sourceFiles(['src']).filter((path) =>
    /falcon [a-z][a-z -]* \$\{/.test(readFileSync(path, 'utf8')),
  );
  t.same(spliced, []);
  t.end();
});
