/**
 * The package's page in Debian's Cockpit, through its login, on two servers and a witness without ssh keys. Cockpit and its
 * users exist only in those containers. `SCREENSHOTS=DIRECTORY` saves pictures.
 */
import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { chmodSync, cpSync } from 'node:fs';
import { join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import type { FrameLocator, Page } from 'playwright-core';
import t from 'tap';

import { parseConfig } from '../../../src/api/config/config.js';
import { loadConfig, writeConfig } from '../../../src/api/directory/cluster.js';
import { repositoryRoot } from '../../../src/lib/root.js';
import { waitUntil } from '../../../src/lib/time.js';
import { startBrowser, watchPage } from '../../support/browser.js';
import { temporaryDirectory } from '../../support/directory.js';
import { writeIso } from '../../support/iso-images.js';
import { Machines, whyNoMachines } from '../../support/machines.js';

const timeout = 1_500_000;
const patiently = { timeoutMs: 180_000, everyMs: 500 };
const password = randomBytes(12).toString('hex');
const markup = '<img id=planted src=icon.svg><b>bold</b>';
t.setTimeout(timeout);

const build = (script: string, ...words: string[]): string =>
  execFileSync(join(repositoryRoot, script), words, { encoding: 'utf8' }).trim();

function startVm(machines: Machines, directory: string): void {
  const must = (...words: string[]): void => {
    const { status, err } = machines.falcon(...words);
    if (status !== 0) throw new Error(err);
  };
  must(
    ...[
      'init',
      directory,
      '--name',
      'shop',
      '--host',
      'root@h1',
      '--host',
      'root@h2',
      '--witness',
      'root@h3',
    ],
    ...['--bridge', 'br0', '--address', '10.88.0.50/24', '--disk', '64M', '--accelerator', 'tcg'],
  );
  const guest = { kernel: '/var/lib/falcon-shared/vmlinux', initrd: '/var/lib/falcon-shared/initrd' };
  const home = `var/lib/falcon/${loadConfig(directory).cluster}`;
  for (const place of [directory, ...machines.names.map((name) => join(machines.root(name), home))]) {
    const config = loadConfig(place);
    const hardware = { display: 'vga', cdroms: [{ name: 'cdrom0' }] };
    writeConfig(place, parseConfig({ ...config, vm: { ...config.vm, ...guest, ready: 'agent', hardware } }));
  }
  must('up', directory);
}

async function picture(page: Page, name: string): Promise<void> {
  const folder = process.env['SCREENSHOTS'];
  if (folder !== undefined) await page.screenshot({ path: join(folder, `cockpit-${name}.png`) });
}

async function grantAccess(page: Page): Promise<void> {
  await page.getByRole('button', { name: 'Limited access' }).first().click();
  await page.getByRole('dialog').locator('input[type=password]').fill(password);
  await page.getByRole('button', { name: 'Authenticate' }).click();
}

async function operate(falcon: FrameLocator, name: string, label = name): Promise<string> {
  await falcon.getByRole('button', { name, exact: true }).click();
  await falcon.getByRole('dialog').getByRole('button', { name: label }).click();
  return falcon
    .locator('#messages')
    .getByText(new RegExp(`${label} (done|failed)`))
    .innerText();
}

await t.test('Falcon in Cockpit', { skip: whyNoMachines() ?? false, timeout }, async (t) => {
  const deb = build('cluster/package/build', '--for-tests');
  const shared = temporaryDirectory(t);
  cpSync(build('cluster/guest/build', '--service', 'agent', '--disk'), shared, { recursive: true });
  chmodSync(shared, 0o755);
  const machines = await Machines.start({ names: ['h1', 'h2', 'h3'], deb, shared, cockpit: true });
  t.teardown(() => machines.stop());
  const users = `useradd -m -G sudo owner && useradd -m visitor && printf '%s:${password}\\n' owner visitor | chpasswd`;
  writeIso(shared, 'disc.iso');
  const image = 'install -D /var/lib/falcon-shared/disc.iso "/var/lib/libvirt/images/<b>.iso"';
  t.match(machines.ssh('h1', `${users} && ${image}`), { status: 0 });
  t.match(machines.ssh('h3', `${users} && rm .ssh/id_ed25519`), { status: 0 });
  const directory = join(temporaryDirectory(t), 'c');
  startVm(machines, directory);
  const browser = await startBrowser(t, machines.operator);
  const servers = (): string => machines.ssh('h1', "grep -las 'allow-write[s]' /proc/[0-9]*/cmdline").out;
  const logIn = async (
    host: string,
    user: string,
  ): Promise<{ page: Page; falcon: FrameLocator; faults: string[] }> => {
    const url = `https://${machines.address(host)}:9090/`;
    const page = await browser.newPage({ ignoreHTTPSErrors: true, viewport: { width: 1440, height: 1100 } });
    const faults = watchPage(page, url);
    page.setDefaultTimeout(patiently.timeoutMs);
    await page.goto(url);
    await page.locator('#login-user-input').fill(user);
    await page.locator('#login-password-input').fill(password);
    await page.locator('#login-button').click();
    await page.getByRole('link', { name: 'Falcon' }).click();
    const falcon = page.frameLocator('iframe[name$="/falcon"]');
    await falcon.locator('#health').getByText('Falcon needs administrative access').waitFor();
    return { page, falcon, faults };
  };

  await t.test('a user without administrative access sees and starts nothing', async (t) => {
    const { page, falcon } = await logIn('h1', 'visitor');
    await picture(page, 'limited');
    await grantAccess(page);
    await page
      .getByText(/not in the sudoers|Problem becoming administrator/)
      .first()
      .waitFor();
    t.notMatch(await falcon.locator('body').innerText(), /shop|redis|h1/);
    t.equal(await falcon.getByRole('button').count(), 0);
    t.equal(servers(), '');
    await page.close();
  });

  await t.test('an administrator operates the VM and its console', async (t) => {
    const { page, falcon, faults } = await logIn('h1', 'owner');
    await grantAccess(page);
    await falcon.locator('#health').getByText('1 host failure', { exact: true }).waitFor();
    await falcon.getByRole('article', { name: 'CPU' }).getByText('of 1 vCPU').waitFor();

    const label = {
      path: '/bin/busybox',
      arg: 'ip addr add 10.9.9.9/24 dev eth0 label eth0:<b>x'.split(' '),
    };
    t.match(
      machines.falcon('agent', directory, JSON.stringify({ execute: 'guest-exec', arguments: label })),
      { status: 0 },
    );
    t.match(
      machines.falcon('report', directory, '--node', 'h2', '--severity', 'corrected', '--detail', markup),
      { status: 0 },
    );
    await falcon.locator('#machine').getByText('eth0:<b>x').waitFor();
    await falcon.locator('#timeline').getByText(markup).waitFor();
    await falcon.getByRole('button', { name: 'Open console' }).click();
    await falcon.locator('#terminal').getByText('falcon-guest:').first().waitFor();
    await page.keyboard.type(markup);
    await falcon.locator('#terminal').getByText(markup).waitFor();
    await falcon.getByRole('button', { name: 'Open display' }).click();
    await falcon.locator('#display-status').getByText('connected', { exact: true }).waitFor();
    await picture(page, 'console');

    t.match(await operate(falcon, 'Insert: cdrom0', 'Insert'), 'Insert done');
    await falcon.locator('#machine').getByText('<b>.iso').waitFor();
    t.equal(
      await falcon.locator('#planted, b').count(),
      0,
      'names, console output and agent replies stay text',
    );
    t.match(await operate(falcon, 'Eject: cdrom0', 'Eject'), 'Eject done');
    t.match(await operate(falcon, 'Take snapshot'), 'Take snapshot done');
    const revert = await falcon.getByRole('button', { name: 'Revert: snapshot-' }).getAttribute('aria-label');
    t.match(await operate(falcon, revert!, 'Revert'), 'Revert done');
    await falcon.getByRole('button', { name: 'Revert: before-revert-' }).waitFor();
    await falcon.locator('#health').getByText('1 host failure', { exact: true }).waitFor();
    await falcon.getByRole('button', { name: 'Make primary' }).click();
    await falcon.getByRole('dialog').getByRole('button', { name: 'Make primary' }).click();
    await falcon.getByText('transferred leadership to').waitFor();
    await falcon.locator('#health').getByText('1 host failure', { exact: true }).waitFor();
    await falcon.locator('#title').scrollIntoViewIfNeeded();
    await picture(page, 'vm');
    t.same(faults, []);

    const witness = await logIn('h3', 'owner');
    await grantAccess(witness.page);
    await witness.falcon.getByRole('article', { name: 'CPU' }).getByText('of 1 vCPU').waitFor();
    const story = (frame: FrameLocator): Promise<string[]> =>
      frame.locator('#health strong, #health .short, #hosts .badge').allInnerTexts();
    const agree = async (): Promise<boolean> =>
      isDeepStrictEqual(await story(witness.falcon), await story(falcon));
    t.ok(await waitUntil(agree, patiently), 'the witness tells the same story');
    t.match(await story(witness.falcon), [/^PROTECTED$/, /^Serving on h/]);
    await picture(witness.page, 'witness');
    await witness.page.close();

    t.not(servers(), '');
    await page.locator('button:visible', { hasText: /^Administrative access$/ }).click();
    await page.locator('button', { hasText: 'Limit access' }).click();
    await falcon.locator('#health').getByText('Falcon needs administrative access').waitFor();
    t.ok(await waitUntil(() => servers() === '', patiently), 'the server ends with that access');
  });
});
