/** The live page in headless Chromium, over the real server and data that the test sets. */
import t from 'tap';

import { FalconError } from '../../../src/lib/errors.js';
import { waitUntil } from '../../../src/lib/time.js';
import { openPage, startBrowser, stateShown } from '../../support/browser.js';
import { sampleUsage } from '../../support/usage.js';
import { FakeVm, serveFakes } from '../../support/ui.js';
import type { UiServer } from '../../../src/ui/server.js';

t.setTimeout(300_000);
const limit = { timeout: 120_000 };
const browser = await startBrowser(t);
const addressOf = ({ origin, token }: UiServer): string => `${origin}/#token=${token}`;
const markup = '<img id="planted" src="/icon.svg"><b>bold</b>';

t.test('without the token nothing is shown, and the token leaves the address', limit, async (t) => {
  const server = await serveFakes(t, [new FakeVm('db')], false);
  const { page, faults } = await openPage(t, browser, `${server.origin}/`);
  await page.getByText('TOKEN_WRONG').waitFor();
  t.notMatch(await page.locator('body').innerText(), /db|PROTECTED/);
  await page.goto(addressOf(server));
  await stateShown(page, 'PROTECTED');
  t.equal(page.url(), `${server.origin}/`);
  await page.reload();
  t.match(await stateShown(page, 'PROTECTED'), 'tolerates 1 host failure');
  t.same(faults, []);
});

t.test('names, events and guest output are text', limit, async (t) => {
  const vm = new FakeVm('db');
  vm.current = {
    ...{ ...vm.current, name: markup, directory: markup },
    health: { state: 'DOWN', reason: markup, action: markup, remedy: markup },
    backups: [markup],
    usage: { ...sampleUsage, addresses: [{ interface: markup, address: markup, prefix: 24 }] },
    guest: { ...vm.current.guest!, cdroms: [{ name: 'cdrom0', image: markup }], pending: [markup] },
    hosts: [
      {
        name: markup,
        address: markup,
        standing: markup,
        ...{ witness: false, connected: false, fault: { code: markup, message: markup } },
        resync: { bytes: 1, ofBytes: 4, leftMs: 90_000 },
        replica: null,
        error: { code: markup, message: markup },
      },
    ],
  };
  vm.events = [
    {
      at: markup,
      node: markup,
      source: markup,
      event: markup,
      severity: markup,
      detail: markup,
      reason: markup,
      durationMs: 1,
    },
  ];
  const { page, faults } = await openPage(t, browser, addressOf(await serveFakes(t, [vm], true)));
  await page.getByRole('button', { name: 'Open console' }).click();
  const queries = [
    '[c',
    '[>c',
    '[5n',
    '[6n',
    '[?6n',
    '[4$p',
    '[?1$p',
    '[?1004h',
    '[18t',
    '[21t',
    'P$qm\x1b\\',
    ']4;1;?\x07',
    ']11;?\x07',
  ];
  vm.serial.push(`${queries.map((query) => `\x1b${query}`).join('')}\x1b]0;planted\x07`);
  vm.serial.push(`\x1b]8;;http://example.invalid/\x07link\x1b]8;;\x07 ${markup}\r\n`);
  for (const id of ['title', 'health', 'machine', 'backups', 'hosts', 'timeline', 'terminal'])
    await page.locator(`#${id}`).getByText(markup).first().waitFor();
  t.equal(await page.locator('#health').getByText(markup).count(), 3, 'the reason and all advice');
  t.equal(await page.locator('#planted, b, #terminal [class*=underline]').count(), 0);
  t.equal(await page.title(), `${markup} · Falcon`);
  await page.keyboard.type('ls');
  await page.keyboard.insertText('ü');
  await page.keyboard.press('Enter');
  await waitUntil(() => vm.typed.endsWith('\r'), { timeoutMs: 60_000, everyMs: 20 });
  t.equal(vm.typed, 'lsü\r', 'only what the operator typed reaches the guest');
  t.same(faults, []);
});

t.test('backup points have their age, size and last verification', limit, async (t) => {
  const vm = new FakeVm('db');
  const { page, faults } = await openPage(t, browser, addressOf(await serveFakes(t, [vm], false)));
  await stateShown(page, 'PROTECTED');
  t.ok(await page.locator('#repository').isHidden(), 'not without a schedule');
  const plain = {
    storedIn: ['h1'],
    name: 'point.qcow2',
    label: null,
    kind: 'incremental',
    consistency: 'crash',
    bytes: 2 ** 19,
    verifiedAt: null,
    crashReason: null,
    problem: null,
  };
  const points = [
    {
      ...plain,
      at: '2026-03-02T12:00:00Z',
      kind: 'full',
      bytes: 2 ** 32,
      verifiedAt: '2026-03-07T12:00:00Z',
    },
    { ...plain, at: '2026-03-09T09:00:00Z', crashReason: 'the hook has failed' },
    { ...plain, at: '2026-03-09T11:30:00Z', problem: markup },
  ];
  vm.repository = { points, total: 9, unread: ['the snapshots on h2 could not be read'], error: null };
  await page.getByText('The snapshots on h2 could not be read').waitFor();
  await page.getByText('The newest 3 of 9').waitFor();
  const rows = await page.locator('#points tbody tr').all();
  t.same(
    await Promise.all(rows.map(async (row) => (await row.locator('td').allTextContents()).slice(2, -1))),
    [
      ['30 min', 'incremental', 'crash', '512 KiB', 'damaged', 'h1', markup],
      ['3 h', 'incremental', 'crash', '512 KiB', 'not yet', 'h1', 'the hook has failed'],
      ['7 d', 'full', 'crash', '4 GiB', '2 d ago', 'h1', ''],
    ],
  );
  vm.repository = {
    points: null,
    total: 0,
    unread: [],
    error: { code: 'HOST_UNREACHABLE', message: 'vault' },
  };
  await page.getByText('Not listed: HOST_UNREACHABLE: vault').waitFor();
  t.equal(await page.locator('#points tr').count(), 0);
  t.same(faults, []);
});

t.test('a read-only page offers no write', limit, async (t) => {
  const vm = new FakeVm('db');
  const { page } = await openPage(t, browser, addressOf(await serveFakes(t, [vm], false)));
  const methods = new Set<string>();
  page.on('request', (request) => methods.add(request.method()));
  t.ok(await page.getByRole('article', { name: 'h2' }).getByRole('button').isDisabled());
  t.equal(await page.locator('[data-action]:not([aria-disabled=true])').count(), 0);
  await page.getByRole('button', { name: 'Open console' }).click();
  await page.getByText('attached to h1 · read-only').waitFor();
  await page.keyboard.type('reboot\n');
  vm.serial.push('still here');
  await page.getByText('still here').waitFor();
  t.same([...methods], ['GET']);
});

t.test('a transfer asks first, goes to the VM that is shown, and reports a refusal', limit, async (t) => {
  const [db, web] = [new FakeVm('db'), new FakeVm('web')];
  const { page } = await openPage(t, browser, addressOf(await serveFakes(t, [db, web], true)));
  await page.getByRole('link', { name: 'web' }).click();
  await page.getByRole('heading', { name: 'web', exact: true }).waitFor();
  const transfer = async (host: string, choice: string): Promise<void> => {
    await page.getByRole('article', { name: host }).getByRole('button').click();
    await page.getByRole('dialog').getByRole('button', { name: choice }).click();
  };
  await transfer('h2', 'Cancel');
  await transfer('h3', 'Make primary');
  await page.getByText('h1 transferred leadership to h3').waitFor();
  t.same([db.transfers, web.transfers], [[], ['h3']]);
  web.failure = new FalconError('TRANSFER_REFUSED', 'h2 is out of sync');
  await transfer('h2', 'Make primary');
  await page.getByText(/TRANSFER_REFUSED.*h2 is out of sync/).waitFor();
});

t.test('a page that loses its server shows nothing as fine', limit, async (t) => {
  const server = await serveFakes(t, [new FakeVm('db'), new FakeVm('web')], true);
  const { page } = await openPage(t, browser, addressOf(server));
  await page.getByRole('link', { name: 'db' }).click();
  await page.getByText('Replication details').click();
  await page.getByText('4 ms mean of 10 frames').waitFor();
  await server.close();
  t.match(await stateShown(page, 'UNKNOWN'), 'falcon ui does not respond');
  await page.getByText('4 ms mean of 10 frames').waitFor({ state: 'detached' });
  await page.getByText('Incomplete: falcon ui does not respond').waitFor();
  t.notMatch(await page.locator('body').innerText(), /PROTECTED|Serving on|in sync|primary/);
  t.equal(await page.locator('[data-tone=good]').count(), 0);
});
