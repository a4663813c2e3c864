/** A host's part of a VM's lock, where the host itself has a fault. */
import { mkdirSync, utimesSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

import { LockFile, newHolder } from '../../src/hosts/lock-file.js';
import { SessionLock, whileLocked } from '../../src/hosts/session-lock.js';
import { ordered } from '../../src/hosts/stop-condition.js';
import { stopInOrder } from '../../src/operations/lifecycle/shutdown.js';
import { temporaryDirectory } from '../support/directory.js';

function lockFile(t: Parameters<typeof temporaryDirectory>[0]): LockFile {
  const directory = temporaryDirectory(t);
  writeFileSync(join(directory, 'falcon.json'), '{}');
  return new LockFile(directory);
}

const newSession = (): SessionLock => new SessionLock(() => Promise.resolve());

void t.test('a step that outlasts a break of the lock excludes its host, and not the others', async (t) => {
  const [file, first, holder] = [lockFile(t), newSession(), newHolder('revert')];
  first.take(file, holder, []);
  const step = Promise.withResolvers<void>();
  const guarded = first.guard(holder.id, () => step.promise);
  file.revoke(newHolder('unlock'));
  t.throws(() => first.require(holder.id), { code: 'LOCK_LOST' });
  t.same(
    newSession().take(file, newHolder('boot'), []),
    { state: 'held', holder },
    'it is waited for at first',
  );
  utimesSync(join(file.directory, 'command.lock'), 0, 0);
  t.throws(() => newSession().take(file, newHolder('boot'), []), {
    code: 'VM_LOCKED',
    message: /revert.* hangs/,
  });
  step.resolve();
  await Promise.all([guarded, first.end('')]);
  t.equal(await whileLocked(file, 'stop', () => Promise.resolve('done')), 'done');
});

void t.test('a host that cannot open the lock still takes a single step', async (t) => {
  const file = lockFile(t);
  mkdirSync(join(file.directory, 'command.lock'));
  t.throws(() => newSession().take(file, newHolder('down'), []), { code: 'LOCK_UNUSABLE' });
  t.equal(await whileLocked(file, 'stop', () => Promise.resolve('done')), 'done');
});

void t.test('the primary of a VM that is off stays while the others could boot it', async (t) => {
  const plan = { primary: 'h1', conditions: { h1: ordered, h2: ordered, h3: ordered } };
  const stopsPrimary = async (failing: readonly string[]): Promise<boolean> => {
    const stop = (node: string) =>
      failing.includes(node) ? Promise.reject(new Error(node)) : Promise.resolve();
    return (await stopInOrder(plan, ['h1', 'h2', 'h3'], stop))[0]!.status === 'fulfilled';
  };
  t.equal(await stopsPrimary(['h2']), true);
  t.equal(await stopsPrimary(['h2', 'h3']), false);
});
