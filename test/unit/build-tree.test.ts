/** A build tree in the cache yields what the sources say, whatever times they have. */
import { execFileSync } from 'node:child_process';
import { mkdirSync, readFileSync, utimesSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from 'tap';

import { repositoryRoot } from '../../src/lib/root.js';
import { temporaryDirectory } from '../support/directory.js';

const longAgo = new Date('2020-01-01');
const makefile = 'all: tree/a.o tree/b.o\ntree/%.o: native/%.cc\n\tcat CMakeLists.txt $< >$@\n';

/** A project that is built once. Its "compiler" joins CMakeLists.txt and the source. */
function builtProject(t: Test) {
  const cwd = temporaryDirectory(t);
  const write = (name: string, text: string, time = longAgo) => {
    writeFileSync(join(cwd, name), text);
    utimesSync(join(cwd, name), time, time);
  };
  const locked = (command: string) => {
    const script = `set -euo pipefail; . "$0"; lock_tree "$PWD/tree" c++; ${command}`;
    const library = join(repositoryRoot, 'cluster/build/tree');
    return execFileSync('bash', ['-c', script, library], { cwd, encoding: 'utf8', stdio: 'pipe' });
  };
  mkdirSync(join(cwd, 'native'));
  write('Makefile', makefile);
  write('CMakeLists.txt', '');
  write('native/a.cc', 'first');
  write('native/b.cc', 'other');
  const build = () => locked('MAKEFLAGS= make');
  build();
  return { write, locked, build, object: () => readFileSync(join(cwd, 'tree/a.o'), 'utf8') };
}

void t.test('a source that changes and keeps an old time, as from tar, is compiled', async (t) => {
  const { write, build, object } = builtProject(t);
  write('native/a.cc', 'second');
  build();
  t.equal(object(), 'second');
});

void t.test('also if the first build after the change was interrupted', async (t) => {
  const { write, locked, build, object } = builtProject(t);
  write('native/a.cc', 'second');
  locked('true');
  write('native/a.cc', 'second');
  build();
  t.equal(object(), 'second');
});

void t.test('so is everything after such a change of CMakeLists.txt', async (t) => {
  const { write, build, object } = builtProject(t);
  write('CMakeLists.txt', '-O2 ');
  build();
  t.equal(object(), '-O2 first');
});

void t.test('an ordinary edit costs only its own file', async (t) => {
  const { write, build } = builtProject(t);
  t.notMatch(build(), /\.cc/);
  write('native/a.cc', 'second', new Date(Date.now() + 1000));
  t.same(build().match(/\w+\.cc/g), ['a.cc']);
});
