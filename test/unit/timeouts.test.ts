/** The `timeouts` section: what it accepts, what it changes, and that commands obey it. */
import { readFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { join } from 'node:path';
import t from 'tap';

import { firstDifference } from '../../src/adapters/control/hello.js';
import { loadConfig, nodePaths, writeConfig } from '../../src/api/directory/cluster.js';
import { changesOf } from '../../src/api/config/config-changes.js';
import { type ClusterConfig, parseConfig } from '../../src/api/config/config.js';
import {
  boundsOf,
  timeoutNames,
  timeoutOf,
  timeoutSettings,
  useTimeouts,
} from '../../src/api/config/timeouts.js';
import { termsOf } from '../../src/daemon/setup/terms.js';
import { withHosts } from '../../src/hosts/open-cluster.js';
import { bounds, defaultBounds } from '../../src/lib/bounds.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { temporaryDirectory } from '../support/directory.js';
import { codeOf } from '../support/error-code.js';
import { falcon, runLong } from '../support/live-cluster.js';

t.setTimeout(120_000);
t.afterEach(() => useTimeouts({}));

function configWith(timeouts?: unknown, timing: object = {}): ClusterConfig {
  const nodes = [{ name: 'h1', address: '127.0.0.1' }];
  return parseConfig({ version: 1, cluster: 'test-0a1b2c3d', nodes, timing, timeouts });
}

void t.test('defaults are not written back, because older releases refuse the section', (t) => {
  t.notMatch(JSON.stringify(configWith()), 'timeouts');
  t.strictSame(configWith({ tickMs: 10 }).timeouts, { tickMs: 10 });
  t.end();
});

void t.test('a wrong value is refused with its path', (t) => {
  for (const [timeouts, message] of [
    [[], /timeouts: must be an object/],
    [{ tick: 5 }, /timeouts\.tick: is not known/],
    [{ qmpRequestMs: '5s' }, /timeouts\.qmpRequestMs: must be a whole number/],
    [{ daemonStartMs: 30 }, /timeouts\.daemonStartMs: must be 1000 to/],
    [{ tickMs: 31 }, /timeouts\.tickMs: .* half of timing\.electionTimeoutMinMs/],
    [{ checkpointPauseMs: 20_001 }, /timeouts\.checkpointPauseMs: .* timeouts\.syncStallMs/],
  ] as const) {
    t.throws(() => configWith(timeouts), { code: 'CONFIG_INVALID', message });
  }
  t.end();
});

void t.test('enclosing limits grow, never shrink, and do not carry over to the next cluster', (t) => {
  useTimeouts(configWith({ handoverMs: 30_000, adminRequestMs: 500 }));
  const changed = {
    handoverSyncMs: 30_000,
    handoverOutcomeMs: 20_000,
    adminTransferMs: 60_000,
    adminRequestMs: 500,
  };
  t.strictSame(bounds, { ...defaultBounds, ...changed });
  useTimeouts(configWith());
  t.strictSame(bounds, defaultBounds);
  t.end();
});

void t.test("opening one cluster does not change another's timeouts", async (t) => {
  const slow = withHosts({ directory: '/slow', config: configWith({ adminRequestMs: 20_000 }) });
  const quick = withHosts({ directory: '/quick', config: configWith({ adminRequestMs: 100 }) });
  t.same(
    [slow, quick].map((one) => boundsOf(one).adminRequestMs),
    [20_000, 100],
  );
  t.strictSame(bounds, defaultBounds);
});

void t.test('no accepted pair of extreme values breaks a relation between bounds', (t) => {
  const timing = { electionTimeoutMinMs: 500, electionTimeoutMaxMs: 900 };
  const extremes = timeoutNames.flatMap((name) => [
    { [name]: timeoutSettings[name].min },
    { [name]: timeoutSettings[name].max },
  ]);
  const outcomes = extremes.flatMap((one) =>
    extremes.map((other) => codeOf(() => useTimeouts(configWith({ ...one, ...other }, timing)))),
  );
  t.strictSame([...new Set(outcomes)].sort(), ['CONFIG_INVALID', 'OK']);
  t.end();
});

void t.test('members must agree on the report interval alone', (t) => {
  const differs = (timeouts: object): string | undefined =>
    firstDifference(termsOf(configWith()), termsOf(configWith(timeouts)))?.field;
  t.equal(differs({ reportMs: 100, tickMs: 10 }), undefined);
  t.equal(differs({ reportMs: 200 }), 'timeouts.reportMs');
  const after = configWith({ tickMs: 10, reportMs: 200, qmpRequestMs: 10_000, daemonStartMs: 60_000 });
  t.strictSame(
    changesOf(configWith(), after).map(({ path, reach }) => `${path} ${reach}`),
    ['timeouts.tickMs restart', 'timeouts.reportMs together', 'timeouts.daemonStartMs now'],
  );
  t.end();
});

void t.test('the manual states every default and range', (t) => {
  const manual = readFileSync(join(repositoryRoot, 'docs/reference/configuration.md'), 'utf8');
  for (const name of timeoutNames) {
    const { min, max } = timeoutSettings[name];
    t.ok(manual.includes(`| \`timeouts.${name}\` | ${min} to ${max} | \`${timeoutOf({}, name)}\` |`), name);
  }
  t.end();
});

void t.test('commands give up on a mute daemon after the configured time', async (t) => {
  const base = temporaryDirectory(t);
  const directory = join(base, 'c');
  await falcon('init', directory, '--hosts', 'local', '--nodes', '1');
  writeConfig(directory, {
    ...loadConfig(directory),
    timeouts: { daemonStartMs: 1000, adminRequestMs: 123 },
  });

  const mute = join(base, 'mute.js');
  writeFileSync(mute, 'setTimeout(() => {}, 60_000);');
  const cli = join(repositoryRoot, 'dist/src/cli/main.js');
  const up = await runLong(process.execPath, [cli, 'up', directory], { FALCON_DAEMON: mute });
  t.match(up.err, /START_FAILED.*h1 does not answer after 1000 ms/);

  const server = createServer((socket) => socket.resume()).listen(nodePaths(directory, 'h1').adminSocket);
  t.teardown(() => void server.close());
  t.match((await falcon('transfer-leader', directory, '--from', 'h1')).err, /DAEMON_TIMEOUT.*, 123 ms/);
});
