/** Falcon is installed outside the checkout from `npm pack` and from a git URL. Both test the last commit. */
import { readdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from 'tap';

import { repositoryRoot } from '../../../src/lib/root.js';
import { temporaryDirectory } from '../../support/directory.js';
import { LiveCluster, runLong } from '../../support/live-cluster.js';
import { whyNoNamespaces } from '../../support/network.js';
import { expectNothingLost, expectServed } from '../../support/serving.js';

const stepMs = 1_200_000;
const options = { skip: whyNoNamespaces() ?? false, timeout: 3 * stepMs };
t.setTimeout(2 * options.timeout);

async function must(directory: string, ...command: string[]) {
  const { status, out, err } = await runLong('env', ['-C', directory, ...command], {}, stepMs);
  if (status !== 0) throw new Error(`${command.join(' ')}: ${out}${err}`);
}

/** npm has skipped the install script, which `build` runs. */
async function expectFailover(t: Test, program: string, build: () => Promise<void>) {
  const installed = (...args: string[]) => runLong(program, args, {}, stepMs);
  const cluster = await LiveCluster.initBy(installed, t);
  t.match(await installed('up', cluster.directory), {
    err: /ADDON_MISSING.*run \S+\/node_modules\/falcon\/cluster\/build\/npm-install/,
  });
  await build();
  t.match(await installed('up', cluster.directory), { status: 0 });
  t.match(await installed('health', cluster.directory), { status: 0, out: /^PROTECTED/ });
  const client = await cluster.client(36);
  t.teardown(() => client.stop());
  await client.say('write', 40_000);
  await expectServed(t, client);
  const first = await cluster.primary();
  cluster.signalHost(first, 'SIGKILL');
  await cluster.primary(first.view);
  await expectServed(t, client);
  await expectNothingLost(t, client);
  await client.stop();
  t.match(await installed('down', cluster.directory), { status: 0 });
}

void t.test('from the tarball of a clean clone, for all users', options, async (t) => {
  const folder = temporaryDirectory(t);
  const clone = join(folder, 'clone');
  await must(folder, 'git', 'clone', '--quiet', repositoryRoot, clone);
  await must(clone, 'npm', 'pack', '--pack-destination', folder);
  rmSync(clone, { recursive: true });
  const tarball = readdirSync(folder).find((name) => name.endsWith('.tgz'))!;
  const global = ['--global', '--prefix', join(folder, 'prefix')];
  await must(folder, 'npm', 'install', ...global, `./${tarball}`);
  await expectFailover(t, join(folder, 'prefix/bin/falcon'), () =>
    must(folder, 'npm', 'explore', ...global, 'falcon', '--', 'npm', 'run', 'install'),
  );
});

void t.test('from a git URL, into a directory', options, async (t) => {
  const folder = temporaryDirectory(t);
  await must(
    folder,
    'npm',
    'install',
    '--prefix',
    folder,
    '--allow-git=root',
    `git+file://${repositoryRoot}`,
  );
  await expectFailover(t, join(folder, 'node_modules/.bin/falcon'), () =>
    must(folder, 'npm', 'explore', 'falcon', '--', 'npm', 'run', 'install'),
  );
});
