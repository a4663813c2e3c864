/**
 * The page in every state, wide and narrow, light and dark, and with the keyboard alone.
 * `SCREENSHOTS=DIRECTORY` saves a picture of each.
 */
import { readFileSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import type { Page } from 'playwright-core';
import t from 'tap';

import { version } from '../../../src/lib/formats.js';
import { waitUntil } from '../../../src/lib/time.js';
import { openPage, startBrowser, stateShown } from '../../support/browser.js';
import { temporaryDirectory } from '../../support/directory.js';
import { busyVm } from '../../support/ui-history.js';
import { scenes, viewOf } from '../../support/ui-states.js';
import { FakeVm, serveFakes } from '../../support/ui.js';

t.setTimeout(1_200_000);
const limit = { timeout: 1_000_000 };
const browser = await startBrowser(t);
const axe = readFileSync(createRequire(import.meta.url).resolve('axe-core/axe.min.js'), 'utf8');
const seriousFindings = `axe.run({ resultTypes: ['violations'] }).then(({ violations }) => violations
  .filter(({ impact }) => impact === 'serious' || impact === 'critical')
  .flatMap(({ id, nodes }) => nodes.map(({ target }) => id + ' at ' + target)))`;

/** The service, what it would survive or its memory, and the next step. */
const answers: Readonly<Record<keyof typeof scenes, readonly string[]>> = {
  protected: ['Serving on h1', '1 host failure', 'Nothing'],
  'no-schedule': ['Serving on h1', '1 host failure', 'Schedule backups'],
  'backup-failed': ['Serving on h1', '1 host failure', 'Run this command'],
  keyless: ['Serving on h1', '1 host failure', 'Nothing'],
  degraded: ['Serving on h1', '1 host failure', 'Start the missing replicas'],
  unprotected: ['Serving on h1', '0 host failures', 'Repair the fault'],
  syncing: ['Serving on h1', '0 host failures', 'Wait'],
  failover: ['Failing over', 'Kept on h1', 'Wait'],
  booting: ['Booting', 'Not kept', 'Wait'],
  held: ['Not serving', 'Kept on h1', 'Repair the fault'],
  waiting: ['Not serving', 'Not known', 'Repair the fault'],
  'no-majority': ['Not serving', 'Kept on h1', 'Repair the fault'],
  'witness-alone': ['Not serving', 'Not known', 'Repair the fault'],
  orphaned: ['Not serving', 'A replica is kept on h1', 'Start the missing replicas'],
  crashed: ['Not serving', 'Not kept', 'Start the missing replicas'],
  'powered-off': ['Shut down', 'Not kept', 'Start it'],
  stopped: ['Shut down', 'Not kept', 'Start it'],
  standby: ['Not at this site', '12 min', 'Nothing'],
  unknown: ['Not known', 'Not known', 'Repair the fault'],
};

/** Returns what is wrong with the page as it is now. */
async function inspect(page: Page, name: string): Promise<string[]> {
  const findings: string[] = [];
  for (const width of [1280, 390]) {
    for (const colorScheme of ['light', 'dark'] as const) {
      await page.setViewportSize({ width, height: 900 });
      await page.emulateMedia({ colorScheme });
      const look = `${name}-${width}-${colorScheme}`;
      // Colours do not depend on the width, nor structure on the colours.
      if ((width === 1280) === (colorScheme === 'light'))
        findings.push(...(await page.evaluate<string[]>(seriousFindings)).map((one) => `${look}: ${one}`));
      if ((await page.evaluate<number>('document.documentElement.scrollWidth')) > width)
        findings.push(`${look}: it scrolls sideways`);
      const folder = process.env['SCREENSHOTS'];
      if (folder !== undefined) await page.screenshot({ path: join(folder, `${look}.png`), fullPage: true });
    }
  }
  return findings;
}

await t.test('each state answers the three questions, and is accessible', limit, async (t) => {
  const vms = await Promise.all(
    Object.entries(scenes).map(async ([name, scene]) => busyVm(await viewOf(scene, name))),
  );
  const { origin, token } = await serveFakes(t, vms, true);
  const { page, faults } = await openPage(t, browser, `${origin}/#token=${token}`);
  await page.evaluate(axe);
  await page.locator('#list tbody tr').first().waitFor();
  const listed = await page.locator('#list .state').allInnerTexts();
  t.same(
    [...new Set(listed)],
    ['DOWN', 'UNKNOWN', 'UNPROTECTED', 'DEGRADED', 'PROTECTED', 'STOPPED', 'STANDBY'],
    'worst first',
  );
  t.equal(await page.locator('#mode').innerText(), `Version ${version}`);
  t.same(await inspect(page, 'list'), []);

  for (const [name, expected] of Object.entries(answers)) {
    await page.getByRole('link', { name, exact: true }).click();
    await page.getByRole('heading', { name, exact: true }).waitFor();
    await page.locator('#timeline tr').nth(1).waitFor();
    t.same(await page.locator('#health .short').allInnerTexts(), expected, name);
    if (name === 'protected') await page.getByText('Replication details').click();
    t.notMatch(await page.locator('main').innerText(), '+qemu', 'versions are short');
    if (name === 'keyless') t.equal(await page.locator('#hosts [data-tone=bad]').count(), 0);
    t.same(await inspect(page, name), []);
    if (name === 'protected') await page.getByText('Replication details').click();
    await page.getByRole('link', { name: 'All virtual machines' }).click();
  }
  t.same(faults, []);
});

await t.test('while the memory is kept, the only way to lose it says so', limit, async (t) => {
  const vm = busyVm(await viewOf(scenes['no-majority']));
  const { origin, token } = await serveFakes(t, [vm], true);
  const { page } = await openPage(t, browser, `${origin}/#token=${token}`);
  t.match(await stateShown(page, 'DOWN'), 'It will continue by itself once a majority');
  await page.locator('#points tr').nth(1).waitFor();
  t.same(await page.locator('[data-action][aria-disabled=false]').allInnerTexts(), ['Force off']);
  await page.getByRole('button', { name: 'Force off' }).click();
  const dialog = page.getByRole('dialog');
  t.match(await dialog.innerText(), 'It discards the memory that is kept on h1');
  await page.evaluate(axe);
  t.same(await inspect(page, 'dialog'), []);

  vm.current = await viewOf(scenes.protected);
  await stateShown(page, 'PROTECTED');
  await dialog.getByRole('button', { name: 'Force off' }).click();
  await page.getByText('its state has changed meanwhile').waitFor();
  t.same(vm.begun, [], 'a VM that has recovered behind the dialog keeps running');
});

await t.test('it shows the machine and its backups, as the manual pictures them', limit, async (t) => {
  const { origin, token } = await serveFakes(t, [busyVm(await viewOf(scenes.protected))], true);
  const { page } = await openPage(t, browser, `${origin}/#token=${token}`);
  await page.locator('#points tr').nth(1).waitFor();
  await page.getByText('of 4 vCPU').waitFor();
  t.match(await page.locator('#machine').innerText(), /41 d 7 h.*192\.0\.2\.10\/24.*500 GiB.*br0.*cdrom0/s);
  t.match(await page.locator('#backups').innerText(), 'Last backup 3 h 3');
  await page.setViewportSize({ width: 1280, height: 1100 });
  const folder = process.env['SCREENSHOTS'];
  if (folder !== undefined) await page.screenshot({ path: join(folder, 'ui.png') });
});

await t.test('the keyboard alone operates it', limit, async (t) => {
  const images = temporaryDirectory(t);
  for (const name of ['a.iso', 'b.iso']) writeFileSync(join(images, name), '');
  const vm = busyVm(await viewOf(scenes.protected));
  const { origin, token } = await serveFakes(t, [new FakeVm('web'), vm], true, [images]);
  const { page, faults } = await openPage(t, browser, `${origin}/#token=${token}`);
  const focused = (): Promise<string> =>
    page.evaluate('document.activeElement.ariaLabel ?? document.activeElement.innerText');
  const activate = async (name: string): Promise<void> => {
    await page.getByRole('button', { name }).or(page.getByRole('link', { name })).first().waitFor();
    for (let tabs = 0; (await focused()) !== name; tabs++) {
      if (tabs > 100) throw new Error(`Tab does not reach ${name}`);
      await page.keyboard.press('Tab');
    }
    await page.keyboard.press('Enter');
  };
  const operate = async (name: string, label: string, ...keys: string[]): Promise<void> => {
    await activate(name);
    await page.getByRole('dialog').waitFor();
    for (const key of keys) await page.keyboard.press(key);
    await page.getByText(`${label} in progress`).waitFor();
    vm.finish();
    await page.getByText(`${label} done`).waitFor();
  };

  await activate('shop');
  await activate('Reboot');
  await page.keyboard.press('Enter');
  await activate('Start');
  await page.getByText('The VM is started.').waitFor();
  await operate('Take snapshot', 'Take snapshot', 'v', '2', 'Enter');
  await operate('Revert: before-upgrade', 'Revert', 'Shift+Tab', 'Enter');
  await operate('Insert: cdrom0', 'Insert', 'ArrowDown', 'Tab', 'Enter');
  vm.current = {
    ...vm.current,
    guest: { ...vm.current.guest!, cdroms: [{ name: 'cdrom0', image: 'b.iso' }] },
  };
  await operate('Eject: cdrom0', 'Eject', 'Shift+Tab', 'Enter');
  t.same(vm.begun, ['snapshot', 'revert', 'insert', 'eject'], 'Enter alone cancels a reboot');
  const iso = join(images, 'b.iso');
  t.same(vm.inputs, [
    { name: 'v2' },
    { point: '20260308T162000Z.qcow2' },
    { drive: 'cdrom0', iso },
    { drive: 'cdrom0' },
  ]);

  await activate('Open console');
  await page.getByText('attached to h1').waitFor();
  vm.serial.push('shop login: ');
  await page.keyboard.type('ls\t');
  await page.keyboard.press('Control+]');
  t.ok(await waitUntil(async () => (await focused()) === 'Terminal', { timeoutMs: 60_000, everyMs: 20 }));
  t.ok(await waitUntil(() => vm.typed === 'ls\t', { timeoutMs: 60_000, everyMs: 20 }), vm.typed);
  await page.evaluate(axe);
  t.same(await inspect(page, 'console'), []);
  await activate('Dismiss');
  await page.getByText('Eject done').waitFor({ state: 'detached' });
  t.same(faults, []);
});
