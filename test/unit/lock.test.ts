/** The lock on a file: for one process, wherever it lives, for as long as that lives. */
import { type ChildProcess, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { chownSync, linkSync, mkdirSync, renameSync, rmSync, statSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

import { takeLock } from '../../src/adapters/lock.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { waitUntil } from '../../src/lib/time.js';
import { temporaryDirectory } from '../support/directory.js';
import { codeOf } from '../support/error-code.js';

const lockModule = join(repositoryRoot, 'dist/src/adapters/lock.js');
const script = `
  const { takeLock } = await import(${JSON.stringify(lockModule)});
  console.log(takeLock(process.argv[1]) === null ? 'busy' : 'taken');
  setTimeout(() => undefined, 60_000);`;

/** Another process that tries to take the lock, and what came of it. */
async function contender(
  t: { teardown(handler: () => void): void },
  path: string,
  before: readonly string[] = [],
): Promise<{ child: ChildProcess; said: string }> {
  const [file = '', ...args] = [...before, process.execPath, '--input-type=module', '-e', script, path];
  const child = spawn(file, args, { stdio: ['ignore', 'pipe', 'inherit'] });
  t.teardown(() => child.kill('SIGKILL'));
  const [said] = (await once(child.stdout, 'data')) as [Buffer];
  return { child, said: said.toString().trim() };
}

t.test('one process has it until it ends, however it ends', async (t) => {
  const path = join(temporaryDirectory(t), 'lock');
  const first = await contender(t, path);
  t.equal(first.said, 'taken');
  t.equal(statSync(path).mode & 0o777, 0o600);
  t.equal(takeLock(path), null);
  first.child.kill('SIGKILL');
  let lock = takeLock(path);
  t.ok(await waitUntil(() => (lock ??= takeLock(path)) !== null, { timeoutMs: 60_000, everyMs: 10 }));
  t.equal(takeLock(path), null, 'not twice in one process either');
  lock?.release();
  lock?.release();
  const again = takeLock(path);
  t.not(again, null);
  again?.release();
});

const namespaces = spawnSync('unshare', ['--net', 'true']).status === 0;
const skip = namespaces ? {} : { skip: 'this machine makes no network namespaces' };

t.test('it holds in another network namespace, and by another path', skip, async (t) => {
  const directory = temporaryDirectory(t);
  mkdirSync(join(directory, 'node'));
  symlinkSync('node', join(directory, 'alias'));
  const lock = takeLock(join(directory, 'node/lock'));
  t.not(lock, null);
  t.equal((await contender(t, join(directory, 'alias/lock'), ['unshare', '--net'])).said, 'busy');
  lock?.release();
});

t.test('a directory that was moved keeps its lock', async (t) => {
  const directory = temporaryDirectory(t);
  mkdirSync(join(directory, 'before'));
  const lock = takeLock(join(directory, 'before/lock'));
  renameSync(join(directory, 'before'), join(directory, 'after'));
  t.equal(takeLock(join(directory, 'after/lock')), null);
  lock?.release();
});

t.test('what is none of ours is not locked', async (t) => {
  const directory = temporaryDirectory(t);
  const path = join(directory, 'lock');
  symlinkSync(join(directory, 'victim'), path);
  t.equal(
    codeOf(() => takeLock(path)),
    'LOCK_UNUSABLE',
    'a link to where somebody else wants a file',
  );
  t.throws(() => statSync(join(directory, 'victim')), { code: 'ENOENT' });
  rmSync(path);
  t.equal(spawnSync('mkfifo', [path]).status, 0);
  t.equal(
    codeOf(() => takeLock(path)),
    'LOCK_UNUSABLE',
    'a pipe, and nobody waits for its other end',
  );
  rmSync(path);
  const one = takeLock(path);
  linkSync(path, join(directory, 'copy'));
  t.equal(
    takeLock(join(directory, 'copy')),
    null,
    'a copy made of hard links has the same log, and one lock',
  );
  one?.release();
  if (process.getuid?.() !== 0) return t.comment('another owner needs root');
  chownSync(path, 12_345, 12_345);
  t.equal(
    codeOf(() => takeLock(path)),
    'LOCK_UNUSABLE',
    "another user's",
  );
});
