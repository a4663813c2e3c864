/** A daemon's log stays within its bound, and loses nothing of its newest part. */
import { closeSync, openSync, readFileSync, renameSync, statSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

import { loadNative } from '../../src/adapters/addon/native.js';
import { bounds } from '../../src/lib/bounds.js';
import { BoundedLog } from '../../src/lib/log-file.js';
import { temporaryDirectory } from '../support/directory.js';

t.test('the file is turned over at its bound', async (t) => {
  const path = join(temporaryDirectory(t), 'falcond.log');
  const fd = openSync(path, 'a');
  const log = new BoundedLog(fd, 1000);
  for (let i = 0; i < 250; i++) log.write(`line ${String(i).padStart(4, '0')}\n`);
  await log.flushed();
  t.ok(statSync(path).size <= 1010 && statSync(`${path}.1`).size <= 1010);
  const lines = (readFileSync(`${path}.1`, 'utf8') + readFileSync(path, 'utf8')).trimEnd().split('\n');
  t.equal(lines.at(-1), 'line 0249');
  t.equal(
    lines.length,
    Number(lines.at(-1)?.slice(5)) - Number(lines[0]?.slice(5)) + 1,
    'no hole in what is kept',
  );
  t.ok(lines.length >= 100);
  closeSync(fd);
});

t.test('what is there counts, and a pipe is left alone', async (t) => {
  const path = join(temporaryDirectory(t), 'falcond.log');
  for (const text of ['x'.repeat(900), 'y'.repeat(200)]) {
    const run = new BoundedLog(openSync(path, 'a'), 1000);
    run.write(text);
    await run.close();
  }
  t.equal(statSync(path).size, 0);
  t.equal(statSync(`${path}.1`).size, 1100);
  const nowhere = openSync('/dev/null', 'a');
  const log = new BoundedLog(nowhere, 10);
  for (let i = 0; i < 5; i++) log.write('0123456789');
  await log.flushed();
  closeSync(nowhere);
  log.write('closed by mistake\n');
  await t.resolves(log.flushed());
});

t.test('a log that was renamed goes on under its old name, within its bound', async (t) => {
  const path = join(temporaryDirectory(t), 'falcond.log');
  const fd = openSync(path, 'a');
  const log = new BoundedLog(fd, 1000);
  log.write('before\n');
  renameSync(path, `${path}.old`);
  log.write('meanwhile\n');
  const redirect = (file: number): void => void t.equal(loadNative().redirect(file, fd), 0);
  await log.reopen(redirect);
  log.write('after\n');
  await log.flushed();
  t.equal(readFileSync(`${path}.old`, 'utf8'), 'before\nmeanwhile\n');
  t.equal(readFileSync(path, 'utf8'), 'after\n');
  log.write('x'.repeat(1000));
  await log.flushed();
  t.equal(statSync(path).size, 0);
  t.equal(statSync(`${path}.1`).size, 1006);
  closeSync(fd);
  const nowhere = openSync('/dev/null', 'a');
  await new BoundedLog(nowhere, 10).reopen(() => t.fail('it is no file'));
  closeSync(nowhere);
});

t.test(
  'a write does not wait for the file, and what exceeds the backlog is dropped and reported',
  async (t) => {
    const path = join(temporaryDirectory(t), 'falcond.log');
    const log = new BoundedLog(openSync(path, 'a'), Infinity);
    const dropped: number[] = [];
    log.onDropped = (bytes) => dropped.push(bytes);
    log.write(Buffer.alloc(bounds.logBacklogMaxBytes));
    log.write('one more\n');
    t.equal(statSync(path).size, 0);
    await log.close();
    t.same([statSync(path).size, dropped], [bounds.logBacklogMaxBytes, [9]]);
  },
);
