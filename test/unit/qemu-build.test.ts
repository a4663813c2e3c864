/** What the script that builds QEMU does without a build, and with one that Debian has replaced. */
import { spawnSync, type SpawnSyncReturns } from 'node:child_process';
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

import { repositoryRoot } from '../../src/lib/root.js';
import { temporaryDirectory } from '../support/directory.js';

const build = join(repositoryRoot, 'cluster/qemu/build');

t.test('each series has builds of its own', (t) => {
  const run = (words: string[], series = ''): { status: number | null; said: string } => {
    const env = { ...process.env, FALCON_CACHE: temporaryDirectory(t), FALCON_QEMU_SERIES: series };
    const { status, stdout, stderr } = spawnSync(build, words, { encoding: 'utf8', env });
    return { status, said: stdout + stderr };
  };
  const [old, young] = ['7.2', '10.0'].map((series) => run(['--print-key', '--series', series]));
  t.match(old, { status: 0, said: /^[0-9a-f]{16}\n$/ });
  t.match(young, { status: 0, said: /^[0-9a-f]{16}\n$/ });
  t.not(old?.said, young?.said);
  t.same(run(['--print-key'], '10.0'), young, 'the environment names the default');
  t.same(
    run(['--find', '--series', '10.0']),
    { status: 0, said: '' },
    'nothing is there, and nothing is built',
  );
  t.match(run(['--series', '9']), { status: 2, said: /USAGE: .*no series '9'/ });
  t.match(run(['--series']), { status: 2, said: /USAGE: .*--series needs one/ });
  t.end();
});

t.test('without a cache it begins to build, and says why it cannot', (t) => {
  const directory = temporaryDirectory(t);
  writeFileSync(join(directory, 'apt-get'), '#!/bin/sh\nexit 1\n', { mode: 0o755 });
  const ran = spawnSync(build, ['--cached'], {
    encoding: 'utf8',
    env: {
      ...process.env,
      PATH: `${directory}:${process.env['PATH'] ?? ''}`,
      FALCON_CACHE: join(directory, 'missing'),
    },
  });
  t.equal(ran.status, 1);
  t.match(ran.stderr, /^falcon: START_FAILED: qemu: /m);
  t.end();
});

t.test('--newest never settles for a build that Debian has replaced', (t) => {
  const directory = temporaryDirectory(t);
  const built = '7.2+dfsg-7+deb12u9';
  const key = spawnSync(build, ['--print-key', '--series', '7.2'], { encoding: 'utf8' }).stdout.trim();
  const folder = join(directory, `qemu-${key}-${built}`);
  mkdirSync(folder);
  writeFileSync(join(folder, 'source-version'), `${built}\n`);
  const program = (path: string, body: string): void =>
    writeFileSync(path, `#!/bin/sh\n${body}\n`, { mode: 0o755 });
  program(join(folder, 'qemu-system-x86_64'), '');
  // The mirror lists a source that cannot be fetched, so each rebuild fails.
  program(
    join(directory, 'apt-get'),
    `case "$*" in
       *indextargets*) exec /usr/bin/apt-get "$@" ;;
       *update) test -n "$SOURCE" ;;
       *--print-uris*) echo "'http://mirror.invalid/q' qemu_$SOURCE.dsc 1 SHA256:0" ;;
       *) exit 1 ;;
     esac`,
  );
  program(join(directory, 'apt-cache'), 'echo "  Candidate: 1:$CANDIDATE"');
  const run = (SOURCE: string, CANDIDATE: string, ...words: string[]): SpawnSyncReturns<string> => {
    const PATH = `${directory}:${process.env['PATH'] ?? ''}`;
    const env = { ...process.env, PATH, FALCON_CACHE: directory, SOURCE, CANDIDATE };
    return spawnSync(build, ['--series', '7.2', ...words], { encoding: 'utf8', env });
  };
  const newer = '7.2+dfsg-7+deb12u10';
  const usable = { status: 0, stdout: `${folder}/qemu-system-x86_64\n` };
  const refused = (stderr: RegExp): object => ({ status: 1, stdout: /^$/, stderr });

  t.match(run(newer, newer), usable, 'a developer goes on with the old build');
  t.match(run(built, `${built}+b1`, '--newest'), usable, 'Debian has nothing newer');
  t.match(run(newer, built, '--newest'), refused(/may lack security fixes/), "apt's own lists are old");
  t.match(run('', built, '--newest'), refused(/fetching the source lists failed/), 'a mirror is down');
  t.match(run(built, newer, '--newest'), refused(/no source for it yet/), 'the source mirror lags');
  t.end();
});
