/** Members are added, removed and recovered from on machines that are reached by ssh. */
import { execFileSync } from 'node:child_process';
import { readdirSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

import { RemoteClient } from '../../../cluster/demo/remote-client.js';
import { repositoryRoot } from '../../../src/lib/root.js';
import { waitUntil } from '../../../src/lib/time.js';
import { temporaryDirectory } from '../../support/directory.js';
import { Machines, whyNoMachines } from '../../support/machines.js';
import { expectNothingLost, expectServed } from '../../support/serving.js';

const vm = '10.88.0.50';
const answerMs = 60_000;
t.setTimeout(590_000);

void t.test('a VM changes its machines', { skip: whyNoMachines() ?? false }, async (t) => {
  const deb = execFileSync(join(repositoryRoot, 'cluster/package/build'), { encoding: 'utf8' }).trim();
  const machines = await Machines.start({ names: ['h1', 'h2', 'h3'], deb });
  t.teardown(() => machines.stop());
  const dir = join(temporaryDirectory(t), 'vm');
  const falcon = (verb: string, ...more: string[]) => machines.falcon(...verb.split(' '), dir, ...more);
  const must = (out: RegExp, verb: string, ...more: string[]): void => {
    const ran = falcon(verb, ...more);
    t.match(ran, { status: 0, out }, `${verb} ${more.join(' ')} ${ran.err}`);
  };
  const says = (what: RegExp): Promise<boolean> =>
    waitUntil(() => what.test(falcon('status').out), { timeoutMs: answerMs, everyMs: 500 });

  must(
    /1 node/,
    'init',
    '--host',
    'root@h1',
    '--bridge',
    'br0',
    '--address',
    `${vm}/24`,
    '--release',
    'compared',
  );
  must(/serves/, 'up');
  const client = await RemoteClient.start({
    netns: machines.operator,
    host: vm,
    port: 6379,
    seed: 5,
    depth: 1,
  });
  t.teardown(() => client.stop());
  await client.say('write', answerMs);

  t.match(falcon('member add'), { status: 2, err: /--host is missing/ });
  for (const name of ['h2', 'h3', 'h3']) must(/is a voting member/, 'member add', '--host', `root@${name}`);
  t.same(readdirSync(dir).sort(), ['falcon.json', 'falcon.json.last-good', 'secret']);
  await expectServed(t, client);

  must(/h1 is stopped; its data is kept in/, 'member remove', '--node', 'h1');
  t.match(machines.ssh('h1', 'ls -A /var/lib/falcon').out, /\.removed-1/);
  must(/h1 is a voting member/, 'member add', '--host', 'root@h1');
  t.ok(await says(/^PROTECTED: the VM tolerates 1 host failure(; CPU shortage .*)?\n/));
  await expectServed(t, client);

  // Clients wait for nothing, so every backup is in sync.
  await client.say('rest', answerMs);
  t.ok(await says(/^PROTECTED: the VM tolerates 1 host failure(; CPU shortage .*)?\n/));
  for (const name of ['h1', 'h2']) await machines.kill(name);
  t.ok(await says(/^DOWN: /));
  must(/serves: h3/, 'recover', '--from', 'h3', '--yes');
  await expectNothingLost(t, client);
});
