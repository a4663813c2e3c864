/**
 * Prints a key of everything that a compiled test file depends on: node dist/cluster/build/test-key.js FILE
 * It is for the suites below the daemon, which import what they run, or start a neighbour in their own folder.
 */
import { execFileSync } from 'node:child_process';
import { readdirSync, readFileSync } from 'node:fs';
import { release } from 'node:os';
import { dirname, join, relative, resolve } from 'node:path';

import { repositoryRoot } from '../../src/lib/root.js';

/** What such a suite builds or runs, besides JavaScript. */
const sources = [
  'CMakeLists.txt',
  'package-lock.json',
  'native',
  'test/native',
  'test/sim/native',
  'test/kvm',
  'test/qemu',
  'cluster/build',
  'cluster/guest',
  'cluster/hosts',
  'cluster/qemu',
  'cluster/softroce',
];

/** An import, or the path of a program in dist. */
const reference = /['"`]((?:\.\.?|dist)\/[\w./-]+\.js)['"`]/g;

function addReachable(file: string, found: Set<string>): void {
  if (found.has(file)) return;
  found.add(file);
  let text: string;
  try {
    text = readFileSync(file, 'utf8');
  } catch {
    // The key records that it is missing.
    return;
  }
  for (const [, path = ''] of text.matchAll(reference))
    addReachable(resolve(path.startsWith('dist') ? repositoryRoot : dirname(file), path), found);
}

const file = resolve(process.argv[2] ?? '');
const neighbours = readdirSync(dirname(file))
  .filter((name) => name.endsWith('.js') && !name.endsWith('.test.js'))
  .map((name) => join(dirname(file), name));
const found = new Set<string>();
for (const one of [file, ...neighbours]) addReachable(one, found);

const machine = [
  process.version,
  release(),
  ...Object.entries(process.env).filter(([name]) =>
    /^FALCON_(KVM|QEMU_SERIES|TEST_QEMU|SOFTROCE)$/.test(name),
  ),
];
const paths = [...found].map((path) => relative(repositoryRoot, path)).sort();
execFileSync(join(repositoryRoot, 'cluster/build/key'), [...sources, ...paths], {
  env: { ...process.env, KEY_EXTRA: machine.join(' ') },
  stdio: 'inherit',
});
