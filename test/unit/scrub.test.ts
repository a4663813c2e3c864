/** Whose disk is damaged, what a stored digest proves, and how a real image is read. */
import { closeSync, ftruncateSync, openSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';

import { loadNative } from '../../src/adapters/addon/native.js';
import { scrubFiles } from '../../src/adapters/disks/scrub-files.js';
import { hasScrubProblem } from '../../src/api/admin/scrub-status.js';
import {
  extentDigest,
  recordBytes,
  recordedDigest,
  recordOf,
  splitDigests,
} from '../../src/daemon/scrub/digests.js';
import { dueForMs } from '../../src/state/scrub-state.js';
import { damagedAmong } from '../../src/daemon/scrub/verdict.js';
import { unnumbered } from '../../src/guest/generations.js';
import { type DiskPlace, mebibyte } from '../../src/lib/disks.js';
import { scrubText } from '../../src/operations/observe/scrub-text.js';
import { unreadable } from '../../src/ports/scrub-files.js';
import { temporaryDirectory } from '../support/directory.js';

const day = 24 * 3_600_000;
/** The first was there first, and the others were filled from it at once. */
const filled = [0, 100 * day, 100 * day + 60_000];

/** A letter for each page of each member; `?` cannot be read. */
function damaged(contents: string[], equalAt = filled, recorded = '', copiedAt = equalAt): number[] | null {
  const copies = contents.map((content, node) => ({
    node,
    pages: content.split('').map((page) => (page === '?' ? unreadable : page)),
    isAsRecorded: content === recorded,
    equalAt: equalAt[node]!,
    copiedAt: copiedAt[node]!,
  }));
  return damagedAmong(copies, [...copies[0]!.pages.keys()]);
}

void t.test('a stored digest or a read error names the damaged host', (t) => {
  t.same(damaged(['a', 'x'], filled, 'a'), [1]);
  t.same(damaged(['x', 'x', 'a'], filled, 'a'), [0, 1], 'against a majority too');
  t.same(damaged(['?b', 'ab']), [0]);
  t.same(damaged(['a', 'x']), null, 'two copies');
  t.same(damaged(['xb', 'ax'], filled, 'ab'), null, 'neither is right in the whole extent');
  t.same(damaged(['?b', 'a?']), null);
  t.end();
});

void t.test('a third copy tells whose page is damaged', (t) => {
  t.same(damaged(['a', 'x', 'a']), [1]);
  t.same(damaged(['x', 'a', 'a']), [0]);
  t.same(damaged(['ax', 'xb', 'ab']), [0, 1]);
  t.same(damaged(['a', 'b', 'c']), null);
  const five = [...filled, 100 * day, 200 * day];
  t.same(damaged(['x', 'a', 'a', 'a', 'x'], five), [0, 4]);
  t.end();
});

void t.test('one that was filled from another since tells nothing', (t) => {
  const refilled = filled.with(2, 200 * day);
  t.same(damaged(['a', 'x', 'a'], refilled), null, 'the third may have the damage from the first');
  t.same(damaged(['a', 'a', 'x'], refilled), [2]);
  t.same(damaged(['a', 'x', 'a'], filled, '', refilled), null, 'an incremental resync counts too');
  t.same(damaged(['x', 'a', 'a'], refilled), null, 'or from the second, when that one led');
  t.same(damaged(['a', 'x', 'a'], Array<number>(3).fill(300 * day)), [1], 'until all were found equal');
  t.end();
});

void t.test('a stored digest holds until the guest writes the extent, on its own branch', (t) => {
  const digest = '12'.repeat(16);
  const lineage = [[7, 1, 5] as const, [8, 6, 9] as const];
  const [shared, own] = [recordOf(digest, 3, lineage, 5)!, recordOf(digest, 7, lineage, 5)!];
  const afterFailover = [[7, 1, 5] as const, [9, 6, 20] as const];
  t.equal(recordedDigest(shared, 5, afterFailover), digest);
  t.equal(recordedDigest(shared, 6, lineage), null, 'written since');
  t.equal(recordedDigest(own, 9, lineage), digest);
  t.equal(recordedDigest(own, 7, afterFailover), null, 'another history');
  t.equal(recordOf(digest, unnumbered, lineage, 5), null);
  t.equal(recordedDigest(new Uint8Array(recordBytes), 0, lineage), null, 'none was stored');
  t.equal(shared.toHex(), `0000000000001c400000000000001440${digest}`, 'the stored format');
  t.end();
});

void t.test('an image is read by pages, and its holes are skipped', async (t) => {
  const folder = temporaryDirectory(t);
  const disk = { path: join(folder, 'a.raw'), beside: join(folder, 'a.copy') } as DiskPlace;
  const fd = openSync(disk.path, 'w');
  writeSync(fd, Buffer.alloc(4096, 1), 0, 4096, 4096);
  writeSync(fd, 'x', 9 * mebibyte);
  ftruncateSync(fd, 12 * mebibyte + 4096);
  closeSync(fd);
  const files = scrubFiles(folder, loadNative().digestExtent);
  await using image = await files.open(disk);
  const first = await image.digest(0);
  t.equal(splitDigests(first.pages).filter((page) => /[^0]/.test(page)).length, 1);
  t.equal(
    extentDigest(first.pages),
    '03f52beb76f09fca1208e4223962aeb6',
    'stored digests stay valid in later releases',
  );
  t.same([first.holes, (await image.digest(1)).holes, (await image.digest(10)).holes], [0, 7, 1]);
  const cut = (await image.digest(12)).pages;
  t.same(
    splitDigests(cut).slice(0, 2),
    ['0'.repeat(32), unreadable],
    'only the page that fails is unreadable',
  );
  t.equal(extentDigest(cut), unreadable);
  await files.writeDigests(disk, 64, Uint8Array.of(5));
  t.equal((await files.readDigests(disk, 63, 3)).toHex(), '000500');
});

void t.test('a pass is due after an hour and then every four weeks, and health tells', (t) => {
  const lost = { pages: 0, first: [] };
  const fresh = { since: day, complete: null, lost, pass: null };
  t.same([dueForMs(fresh, day) < 0, dueForMs(fresh, 2 * day) < 0], [true, false]);
  const later = { ...fresh, complete: { startedAt: 100 * day, endedAt: 101 * day } };
  t.same(
    [127, 128, 0].map((days) => dueForMs(later, days * day) >= 0),
    [false, true, true],
  );

  const completedAt = new Date(Date.now() - 40 * day).toISOString();
  const status = { completedAt, overdue: false, waitsFor: ['h2'], lost, pass: null };
  t.match(scrubText(status), /^the disks were last scrubbed 40 d[^;]* ago$/);
  t.notOk(hasScrubProblem(status));
  t.match(
    scrubText({ ...status, overdue: true }),
    /ago; the scrub of the disks is overdue, and waits for h2$/,
  );
  t.ok(hasScrubProblem({ ...status, overdue: true }));
  const damage = { ...status, lost: { pages: 1, first: [{ disk: 'disk0', byte: 0 }] } };
  t.match(scrubText(damage), /^DISKS_DAMAGED: .*disk0 at byte 0;/);
  t.ok(hasScrubProblem(damage));
  t.equal(scrubText({ ...status, completedAt: null }), null);
  t.end();
});
