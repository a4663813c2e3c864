/** What a node believes of its log when it starts: was it forced, whatever is configured now? */
import { readdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

import { ForcedLog } from '../../src/state/forced-log.js';
import { temporaryDirectory } from '../support/directory.js';

const open = (directory: string, otherwise = true): ForcedLog => new ForcedLog(directory, () => otherwise);

t.test('a log that was written without force is whole only after a clean stop', async (t) => {
  const wal = temporaryDirectory(t);
  const first = open(wal);
  t.equal(first.whole, true, 'a new one');
  first.force();
  await first.writes();
  t.equal(open(wal).whole, false, 'a crash');
  first.force();
  t.equal(open(wal).whole, true, 'a clean stop');
  t.equal(open(wal).whole, true, 'and a start that failed before it wrote');
  t.same(readdirSync(wal), ['forced']);
});

t.test('the configuration of today says nothing of what was written yesterday', async (t) => {
  const wal = temporaryDirectory(t);
  const memory = open(wal);
  await memory.writes();
  t.equal(open(wal, true).whole, false, 'memory, a crash, then disk');
  open(wal).force();
  t.equal(open(wal, false).whole, true, 'disk, a crash, then memory');
});

t.test('a log without a marker, and a damaged one', async (t) => {
  const wal = temporaryDirectory(t);
  t.equal(open(wal, false).whole, false);
  writeFileSync(join(wal, 'forced'), '');
  t.equal(open(wal, true).whole, false, 'what cannot be read is no promise');
});
