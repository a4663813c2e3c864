/** The page and `falcon health` follow a real VM's backups through damage of its disks and of its repository, and a shutdown. */
import { closeSync, openSync, statSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';

import { mebibyte } from '../../../src/lib/disks.js';
import { openPage, startBrowser, stateShown } from '../../support/browser.js';
import { temporaryDirectory } from '../../support/directory.js';
import { falcon } from '../../support/live-cluster.js';
import { Site } from '../../support/network-suite/site.js';
import { whyNoNamespaces } from '../../support/network.js';
import { makePoint, shows } from '../../support/points.js';
import { withProtection } from '../../support/steps/bed.js';
import { startUi } from '../../support/ui.js';

const timeout = 600_000;
t.setTimeout(timeout);

function damage(path: string, byte: number): void {
  const file = openSync(path, 'r+');
  writeSync(file, 'damage', byte);
  closeSync(file);
}

void t.test('backup points of a VM', { skip: whyNoNamespaces() ?? false, timeout }, async (t) => {
  const repository = join(temporaryDirectory(t), 'shop');
  const { cluster } = await Site.start(t, { kind: 'passive', disksGiB: [1, 1] });
  const { directory } = cluster;
  const disk = join(directory, (await withProtection(cluster)).node, 'disks/disk1.raw');
  const muchLater = new Date(Date.now() + 12 * 3_600_000).toISOString().slice(11, 16);
  t.match(await falcon('schedule', directory, '--to', repository, '--at', muchLater, '--rate', '200M'), {
    out: new RegExp(`every 1 d at ${muchLater} UTC.* 200 MiB/s.*\nthe next is due in 11 h`),
  });

  damage(disk, 900 * mebibyte);
  const first = await makePoint(directory);
  t.match(await falcon('verify', directory, '--disks'), { status: 0, out: /own disk is damaged/ });
  await withProtection(cluster);
  const repaired = await makePoint(directory);
  t.same(
    [first, repaired].map(({ file }) => shows(`${file}.1`, disk)),
    [false, true],
    'the repair reaches the next point',
  );

  damage(first.file, Math.floor(statSync(first.file).size / 2));
  t.match(await falcon('points', 'verify', directory), { status: 9 });
  t.match(await makePoint(directory), { kind: 'incremental' });
  await withProtection(cluster);
  t.match(await falcon('health', directory), { status: 1, out: /1 backup point cannot be restored/ });

  t.match(await cluster.down(), { status: 0 });
  const { page, faults } = await openPage(t, await startBrowser(t), (await startUi(t, [directory])).url);
  await stateShown(page, 'STOPPED');
  t.same(await page.locator('#hosts .badge').allInnerTexts(), ['stopped', 'stopped', 'stopped']);
  t.equal(await page.locator('#hosts [data-tone=bad]').count(), 0);
  await page.locator('#points table').waitFor();
  t.match(await page.locator('#points tbody tr').allInnerTexts(), [
    /min\s+incremental.*iB/s,
    /full.*iB.*min ago/s,
    /full.*damaged/s,
  ]);
  const folder = process.env['SCREENSHOTS'];
  if (folder !== undefined) await page.screenshot({ path: join(folder, 'points.png'), fullPage: true });
  t.same(faults, []);
});
