/** The table of a node's files, and the migration of old directories. */
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

import { encodeSafetyState, safetyAtStart, safetyOf } from '../../src/consensus/safety.js';
import { parseConfig } from '../../src/api/config/config.js';
import { emptyRecord } from '../../src/guest/record.js';
import { ForcedLog } from '../../src/state/forced-log.js';
import { migrateNode } from '../../src/state/migrations.js';
import { isNodeFile, nodeFile, readState, writeState } from '../../src/state/node-files.js';

const config = parseConfig({
  version: 1,
  cluster: 'test-00000001',
  nodes: [{ name: 'h1', address: '10.0.0.1' }],
  vm: { kind: 'qemu' },
});

t.test('destroy knows the files of a node, and no others', async (t) => {
  const own = ['scrub.json', 'scrub.json.new-12', 'falcond.log.1', 'hard-state.new', 'core-20300101T000000'];
  t.same(own.filter(isNodeFile), own);
  t.same(['scrubXjson', 'notes.txt', 'disks.json.bak', 'my-wal'].filter(isNodeFile), []);
});

t.test('a field of a later release is kept', async (t) => {
  const directory = t.testdir();
  const record = { ...emptyRecord, later: 1, power: { ...emptyRecord.power, later: 2 } };
  writeState(directory, 'record', record);
  t.strictSame(readState(directory, 'record'), record);
});

t.test('the settings of the release that ran last count', async (t) => {
  const directory = t.testdir();
  const safety = encodeSafetyState(safetyAtStart(safetyOf(config), null));
  const [timing, rest] = [safety.with(0, 7), { nodes: ['h1'], places: {}, boundMs: 0 }];
  writeState(directory, 'remembered', { ...rest, safety, timing });
  migrateNode(directory);
  t.strictSame(readState(directory, 'remembered'), { ...rest, safety: timing });
});

t.test('an old clean stop vouches for the log once, unless a marker says otherwise', async (t) => {
  const directory = t.testdir();
  const wal = nodeFile(directory, 'wal');
  mkdirSync(wal);
  migrateNode(directory);
  t.equal(new ForcedLog(wal, () => false).whole, false);
  writeFileSync(join(directory, 'clean-stop'), '');
  migrateNode(directory);
  t.equal(existsSync(join(directory, 'clean-stop')), false);
  const log = new ForcedLog(wal, () => false);
  t.equal(log.whole, true);
  await log.writes();
  writeFileSync(join(directory, 'clean-stop'), '');
  migrateNode(directory);
  t.equal(readFileSync(join(wal, 'forced'), 'utf8'), 'written\n');
});
