/**
 * An installed Debian is started, watched, backed up, rebooted and shut down from the page in headless Chromium.
 * `SCREENSHOTS=DIRECTORY` saves pictures of it.
 */
import { join } from 'node:path';
import t from 'tap';

import { guests } from '../../chaos/guests.js';
import { openCluster } from '../../../src/hosts/open-cluster.js';
import { waitUntil } from '../../../src/lib/time.js';
import { openPage, startBrowser } from '../../support/browser.js';
import { temporaryDirectory } from '../../support/directory.js';
import { falcon, LiveCluster } from '../../support/live-cluster.js';
import { whyNoNamespaces } from '../../support/network.js';
import { pointsOf } from '../../support/points.js';
import { startUi } from '../../support/ui.js';

const timeout = 1_500_000;
const bootMs = 600_000;
t.setTimeout(timeout);

/** Of the display: how many pixels are lit. */
const litPixels = `(() => {
  const canvas = document.querySelector('#screen canvas');
  if (canvas === null || canvas.width === 0) return 0;
  const { data } = canvas.getContext('2d').getImageData(0, 0, canvas.width, canvas.height);
  return data.filter((value, at) => at % 4 === 0 && value > 100).length;
})()`;

void t.test('the life of a VM on the page', { skip: whyNoNamespaces() ?? false, timeout }, async (t) => {
  const repository = join(temporaryDirectory(t), 'shop');
  const image = [
    ...guests.find(({ name }) => name === 'debian')!.build(),
    '--name',
    'shop',
    '--accelerator',
    'tcg',
  ];
  const cluster = await LiveCluster.initBy((_init, ...args) => falcon('import', ...args), t, ...image);
  const ui = await startUi(t, [cluster.directory, '--allow-writes']);
  const { page, faults } = await openPage(t, await startBrowser(t), ui.url);
  page.setDefaultTimeout(bootMs);
  const state = (name: string): Promise<void> =>
    page.locator('#health strong').getByText(name, { exact: true }).waitFor();
  const press = async (label: string, asks = false): Promise<void> => {
    await page.locator('#actions, #backup-actions').getByRole('button', { name: label }).click();
    if (asks) await page.getByRole('dialog').getByRole('button', { name: label }).click();
  };
  const outcome = (label: string): Promise<string> =>
    page
      .locator('#action')
      .getByText(new RegExp(`${label} (done|failed)`))
      .innerText();
  const picture = async (name: string): Promise<void> => {
    const folder = process.env['SCREENSHOTS'];
    if (folder !== undefined) await page.screenshot({ path: join(folder, `${name}.png`), fullPage: true });
  };
  const soon = (holds: () => Promise<boolean>): Promise<boolean> =>
    waitUntil(holds, { timeoutMs: bootMs, everyMs: 500 });
  const isLit = (): Promise<boolean> => soon(async () => Number(await page.evaluate(litPixels)) > 500);

  await state('DOWN');
  await press('Start');
  t.match(await outcome('Start'), 'done');
  await page.getByRole('button', { name: 'Open display' }).click();
  t.ok(await isLit(), 'the display shows the boot');
  await state('PROTECTED');
  t.ok(await page.getByRole('button', { name: 'Back up' }).isDisabled(), 'a backup needs a target');

  t.match(await falcon('schedule', cluster.directory, '--to', repository, '--every', '1h'), { status: 0 });
  await page.locator('#backups').getByText('full backup, file-system consistent').waitFor();
  await press('Back up');
  t.match(await outcome('Back up'), /done: .*incremental backup, file-system consistent/);
  await picture('running');

  // The primary's host dies while a backup has the guest frozen.
  const old = await cluster.primary();
  t.same(await openCluster(cluster.directory).host(old.node).ask('fs-freeze', {}, { timeoutMs: bootMs }), {
    failure: null,
  });
  t.match(await falcon('sync', cluster.directory, '--node', old.peers[0]!.name), { status: 0 });
  cluster.signalHost(old, 'SIGKILL');
  const next = await cluster.primary(old.view);
  const host = openCluster(cluster.directory).host(next.node);
  // The agent refuses to freeze a guest that is frozen.
  t.ok(
    await soon(async () => (await host.ask('fs-freeze', {}, { timeoutMs: bootMs })).failure === null),
    'the next primary thaws it',
  );
  await host.ask('fs-thaw');
  t.ok(await isLit());
  t.equal(await page.locator('#display-status').innerText(), 'connected', 'the display has followed');

  await press('Reboot', true);
  t.match(await outcome('Reboot'), 'done: the VM is booting');
  await page.locator('#health').getByText('UNPROTECTED').waitFor();
  await press('Shut down', true);
  t.match(await outcome('Shut down'), /done: the guest has shut down/);
  await picture('stopped');
  t.match(await pointsOf(repository), [{ kind: 'full' }, { kind: 'incremental' }]);
  t.same(faults, []);
});
