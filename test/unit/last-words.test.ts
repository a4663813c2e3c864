/** Why a daemon has ended: the line that tells, not the one that happens to be last. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

import { endOfDaemon, explainingLine } from '../../src/api/host/last-words.js';
import { MemberNames } from '../../src/daemon/member-names.js';
import { temporaryDirectory } from '../support/directory.js';

const record = (level: number, msg: string, more: object = {}): string =>
  JSON.stringify({ level, time: 1, node: 'h1', ...more, msg });
const begins = [record(30, 'log recovered'), record(30, 'falcond runs')];
const full = 'falcond: WAL_FULL: the disk of the log is full: op 5';

t.test('the reason of the last run', async (t) => {
  const log = join(temporaryDirectory(t), 'falcond.log');
  const cases: readonly (readonly [
    what: string,
    lines: readonly string[],
    ended: string | null,
    best: string,
  ])[] = [
    ['it says so', [...begins, full], 'WAL_FULL: the disk of the log is full: op 5', 'WAL_FULL: '],
    ['and others speak on', [...begins, full, record(30, 'peer disconnected')], 'WAL_FULL: ', 'WAL_FULL: '],
    ['an earlier run ended so', [full, ...begins], null, 'falcond runs'],
    ['it was stopped', [...begins, record(30, 'falcond stops')], null, 'falcond stops'],
    [
      'an error that nobody caught',
      [
        ...begins,
        'file:///x.js:3',
        'TypeError: x is not a function',
        '    at f (x.js:3:1)',
        'Node.js v20.20.2',
      ],
      'TypeError: x is not a function',
      'TypeError: x is not a function',
    ],
    [
      'the native code stopped it',
      [...begins, 'INVARIANT_BROKEN wal.cc:5: op > 0', 'core dumped'],
      'INVARIANT_BROKEN wal.cc:5: op > 0',
      'INVARIANT_BROKEN wal.cc:5: op > 0',
    ],
    [
      'an error, and it was killed',
      [...begins, record(50, 'disk gone', { code: 'WAL_FAILED' }), record(30, 'peer connected')],
      null,
      'WAL_FAILED: disk gone',
    ],
  ];
  for (const [what, lines, ended, best] of cases) {
    writeFileSync(log, `${lines.join('\n')}\n`);
    const found = endOfDaemon(log);
    if (ended === null) t.equal(found, null, what);
    else t.ok(found?.startsWith(ended), `${what}: ${found}`);
    t.ok(explainingLine(log)?.startsWith(best), `${what}: ${explainingLine(log)}`);
  }
  t.equal(endOfDaemon(`${log}.none`), null);
  t.equal(explainingLine(`${log}.none`), null);
  writeFileSync(log, `${full}\n`);
  t.equal(explainingLine(log, full.length + 1), null, 'what an earlier start has left does not count');
});

t.test('members are called by their names', async (t) => {
  const names = new MemberNames(['h1', 'h2', 'h3']);
  t.equal(names.in('replica 1 does not follow'), 'h2 does not follow');
  t.equal(names.in('follows replica 2, not replica 0; replica 9'), 'follows h3, not h1; replica 9');
  t.same(names.inFields({ to: 1, reason: 'voted for replica 2', view: 1, peer: null }), {
    to: 'h2',
    reason: 'voted for h3',
    view: 1,
    peer: null,
  });
});
