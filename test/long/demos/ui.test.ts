/**
 * `falcon ui` in headless Chromium while a real VM fails over under a client's load.
 * `SCREENSHOT=FILE` saves a picture of the page after the failover.
 */
import t from 'tap';

import { latency } from '../../../src/ui/schemas.js';
import { waitUntil } from '../../../src/lib/time.js';
import { openPage, startBrowser, stateShown } from '../../support/browser.js';
import { LiveCluster } from '../../support/live-cluster.js';
import { whyNoNamespaces } from '../../support/network.js';
import { expectNothingLost } from '../../support/serving.js';
import { callApi, startUi } from '../../support/ui.js';

const answerMs = 40_000;
const reprintLine = 'Control+r';
t.setTimeout(590_000);

t.test(
  'a failover, as the page shows it',
  { skip: whyNoNamespaces() ?? false, timeout: 580_000 },
  async (t) => {
    const cluster = await LiveCluster.init(
      t,
      '--name',
      'redis',
      '--accelerator',
      'tcg',
      '--backups',
      'passive',
    );
    t.match(await cluster.up(), { status: 0 });
    const ui = await startUi(t, [cluster.directory, '--allow-writes']);
    const { page, faults } = await openPage(t, await startBrowser(t), ui.url);
    const client = await cluster.client(5);
    t.teardown(() => client.stop());
    await client.say('write', answerMs);

    const hostShows = (node: string, text: string): Promise<void> =>
      page.getByRole('article', { name: node, exact: true }).getByText(text, { exact: true }).waitFor();
    const hasCurve = async (node: string): Promise<void> => {
      const measured = async (): Promise<boolean> => {
        const { points } = latency.parse(
          (await callApi(ui, `/vms/${cluster.place.config.cluster}/latency`)).body,
        );
        return (
          points.filter(({ primary, outputHold }) => primary === node && outputHold !== null).length >= 8
        );
      };
      t.ok(await waitUntil(measured, { timeoutMs: 90_000, everyMs: 500 }), `latency is measured on ${node}`);
      for (const name of ['Output hold', 'Checkpoint pause'])
        await page
          .locator(`article[aria-label='${name}']`)
          .locator('path[d*=L]')
          .waitFor({ state: 'attached' });
    };

    t.match(await stateShown(page, 'PROTECTED'), 'tolerates 1 replica failure');
    const old = await cluster.primary();
    await hostShows(old.node, 'primary');
    await hasCurve(old.node);

    // The guest has no shell there. Its terminal driver echoes the line, and repeats it on request.
    await page.getByRole('button', { name: 'Open console' }).click();
    await page.locator('#terminal').getByText('falcon-guest:').first().waitFor();
    await page.keyboard.type('<b>typed</b>');
    await page.locator('#terminal').getByText('<b>typed</b>').waitFor();

    cluster.signalHost(old, 'SIGKILL');
    const next = await cluster.primary(old.view);
    await hostShows(next.node, 'primary');
    await hostShows(old.node, 'not running');
    t.match(await stateShown(page, 'UNPROTECTED'), `falcon up ${cluster.directory} --node ${old.node}`);
    await page.locator('#timeline').getByText('failover', { exact: true }).first().waitFor();
    await page.getByText(`attached to ${next.node}`).waitFor();
    await page.keyboard.press(reprintLine);
    await page.locator('#terminal').getByText('<b>typed</b>').nth(1).waitFor();
    await page.getByRole('button', { name: 'Close console' }).click();

    t.match(await cluster.up('--node', old.node), { status: 0 });
    await stateShown(page, 'PROTECTED');
    await hasCurve(next.node);
    const screenshot = process.env['SCREENSHOT'];
    await page.evaluate('scrollTo(0, 0)');
    if (screenshot !== undefined) await page.screenshot({ path: screenshot });

    await page.getByRole('article', { name: old.node }).getByRole('button', { name: 'Make primary' }).click();
    await page.getByRole('dialog').getByRole('button', { name: 'Make primary' }).click();
    t.match(
      await page.locator('#notice:not(:has-text("Transferring")):not(:empty)').innerText(),
      `transferred leadership to ${old.node}`,
    );
    await hostShows(old.node, 'primary');
    await page.locator('#timeline').getByText(`transfer-leader to=${old.node}`).waitFor();
    await expectNothingLost(t, client);

    await client.stop();
    t.match(await cluster.down(), { status: 0 });
    await stateShown(page, 'STOPPED');
    ui.child.kill('SIGSTOP');
    t.match(await stateShown(page, 'UNKNOWN'), 'falcon ui', 'a server that hangs');
    ui.child.kill('SIGCONT');
    await stateShown(page, 'STOPPED');
    t.same(faults, []);
  },
);
