/** cluster/build/run-test --resume and --if-changed, on test files that count their runs. */
import { spawnSync } from 'node:child_process';
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import t, { type Test } from 'tap';

import { repositoryRoot } from '../../src/lib/root.js';
import { temporaryDirectory } from '../support/directory.js';

/** Runs a file that prints `point` twice. */
function runTwice(t: Test, point: string, ...options: string[]) {
  const cwd = temporaryDirectory(t);
  writeFileSync(
    join(cwd, 'a.test.js'),
    `require('fs').appendFileSync('runs', '.'); console.log(${JSON.stringify(`${point}\n1..1`)});
     process.exitCode = ${point.startsWith('ok') ? 0 : 1};`,
  );
  const run = () =>
    spawnSync(join(repositoryRoot, 'cluster/build/run-test'), [...options, 'a.test.js', '.'], {
      cwd,
      encoding: 'utf8',
    });
  run();
  const { status, stdout } = run();
  return { status, stdout, runs: readFileSync(join(cwd, 'runs'), 'utf8').length };
}

t.test('a resumed run repeats every file but those that passed whole', (t) => {
  t.match(runTwice(t, 'ok 1', '--resume'), { status: 0, runs: 1, stdout: /not run again: passed on/ });
  t.match(runTwice(t, 'not ok 1', '--resume'), { status: 1, runs: 2, stdout: /^not ok/ });
  t.match(runTwice(t, 'ok 1 - a # SKIP no KVM', '--resume'), { status: 0, runs: 2, stdout: /skipped/ });
  t.end();
});

t.test('without --resume a file always runs', (t) => {
  t.match(runTwice(t, 'ok 1'), { status: 0, runs: 2 });
  t.end();
});

t.test('--if-changed skips a file, visibly, until something that it imports changes', (t) => {
  const cwd = temporaryDirectory(t);
  mkdirSync(join(cwd, 'lib'));
  writeFileSync(
    join(cwd, 'a.test.js'),
    "require('fs').appendFileSync('runs', '.'); require('./lib/point.js');",
  );
  const run = (point: string) => {
    writeFileSync(join(cwd, 'lib/point.js'), `console.log(${JSON.stringify(`${point}\n1..1`)});`);
    const { stdout } = spawnSync(
      join(repositoryRoot, 'cluster/build/run-test'),
      ['--if-changed', 'a.test.js', '.'],
      {
        cwd,
        encoding: 'utf8',
        env: { ...process.env, FALCON_CACHE: cwd },
      },
    );
    const [runs, tap] = ['runs', 'a.tap'].map((name) => readFileSync(join(cwd, name), 'utf8'));
    return { stdout, tap, runs: runs?.length };
  };
  t.match(run('ok 1'), { runs: 1, stdout: /^ok/ });
  t.match(run('ok 1'), { runs: 1, stdout: /^skip .* same inputs/, tap: /^ok - a # SKIP/ });
  t.match(run('ok 1 - a # SKIP no KVM'), { runs: 2 });
  t.match(run('ok 1 - a # SKIP no KVM'), { runs: 3 });
  t.end();
});

t.test('a file that fails keeps the logs of its temporary directories, and names their folder', (t) => {
  const cwd = temporaryDirectory(t);
  const [tap, directory] = ['tap', '../support/directory.js'].map((name) =>
    JSON.stringify(import.meta.resolve(name)),
  );
  writeFileSync(join(cwd, 'package.json'), '{"type":"module"}');
  writeFileSync(
    join(cwd, 'a.test.js'),
    `import { writeFileSync } from 'node:fs'; import t from ${tap}; import { temporaryDirectory } from ${directory};
     t.test('a', async (t) => {
       const place = temporaryDirectory(t);
       for (const name of ['falcond.log', 'disk0.raw']) writeFileSync(place + '/' + name, '');
       throw new Error('planted');
     });`,
  );
  const { stdout } = spawnSync(join(repositoryRoot, 'cluster/build/run-test'), ['a.test.js', cwd], {
    cwd,
    encoding: 'utf8',
  });
  const kept = readdirSync(/logs: (.*)/.exec(stdout)![1]!, { recursive: true, withFileTypes: true });
  t.same(
    kept
      .filter((one) => one.isFile())
      .map(({ name }) => name)
      .sort(),
    ['falcond.log', 'stderr', 'stdout'],
  );
  t.end();
});
