/** Real daemons without a guest: members are added and removed, and a lost majority is recovered from. */
import { cpSync, existsSync, readdirSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

import { loadConfig, writeConfig } from '../../src/api/directory/cluster.js';
import { signal } from '../../src/lib/processes.js';
import { waitUntil } from '../../src/lib/time.js';
import { falcon, LiveCluster } from '../support/live-cluster.js';
import type { Ran } from '../support/network.js';

t.setTimeout(300_000);

void t.test('members come and go', async (t) => {
  const cluster = await LiveCluster.init(t, '--nodes', '1', '--vm', 'none', '--hosts', 'local');
  const { directory } = cluster;
  const run = async (verb: string, ...more: string[]): Promise<Ran> => {
    const ran = await falcon(...verb.split(' '), directory, ...more);
    cluster.reread();
    return ran;
  };
  const names = (): string[] => loadConfig(directory).nodes.map(({ name }) => name);
  const kill = async (node: string): Promise<void> => {
    signal((await cluster.replica(node)).pid, 'SIGKILL');
    const gone = async (): Promise<boolean> => !(await cluster.replicas()).some((one) => one.node === node);
    await waitUntil(gone, { timeoutMs: 60_000, everyMs: 20 });
  };
  t.match(await cluster.up(), { status: 0 });

  await t.test('one grows to three', async (t) => {
    t.match(await run('member remove', '--node', 'h1'), { status: 8, err: /only member/ });
    t.match(await run('member remove', '--node', 'h9'), { status: 2, err: /no node h9/ });
    t.match(await run('member add', '--node', 'H 2'), { status: 3, err: /node.name/ });
    t.notOk(loadConfig(directory).membership, 'refusals change nothing');
    t.match(await run('member add'), { status: 0, out: /h2 is a voting member\nUNPROTECTED: .*two members/ });
    t.match(await run('member add'), {
      status: 0,
      out: /h3 is a voting member\nPROTECTED: .* 1 replica failure/,
    });
    t.match(await run('member add', '--node', 'h3'), { status: 0 }, 'a repeated run adds nobody');
    t.same(names(), ['h1', 'h2', 'h3']);
  });

  await t.test(
    'the primary is removed while a member is away, which learns of it when it returns',
    async (t) => {
      t.match(await run('member add', '--witness'), { status: 0, err: /4 members tolerate no more/ });
      await kill('h4');
      const { node } = await cluster.primary();
      t.match(await run('member remove', '--node', node), {
        status: 0,
        out: /transferred leadership\n.*no longer a member/,
      });
      t.ok(existsSync(join(directory, `${node}.removed-1`, 'wal')));
      t.match(await cluster.up('--node', 'h4'), { status: 0 });
      t.match(await run('status'), { out: /^PROTECTED: .* 1 replica failure/ });
    },
  );

  await t.test(
    'a lost majority is recovered from, and an old member stops when it meets the survivor',
    async (t) => {
      // The lost member would never dial the survivor: its id is lower.
      const [lost = '', survivor = ''] = names();
      t.match(await run('recover', '--from', survivor, '--yes'), { status: 8, err: /RECOVER_REFUSED/ });
      t.match(await run('recover', '--from', 'h4', '--yes'), { status: 8, err: /witness/ });
      const before = loadConfig(directory);
      for (const node of [lost, 'h4']) await kill(node);
      t.ok(
        await cluster.becomes(
          survivor,
          ({ lease, peers }) => !lease.held && !peers.some((peer) => peer.connected),
        ),
      );
      t.match(await run('recover', '--from', survivor), {
        status: 2,
        out: /MAY BE LOST/,
        err: /--yes is missing/,
      });
      t.same(loadConfig(directory), before);
      t.match(await run('recover', '--from', survivor, '--yes'), { status: 0, out: /serves: / });
      t.match(await run('recover', '--from', survivor), { status: 0, out: /only member already/ });
      t.match(await cluster.primary(), { node: survivor, guest: { epoch: 0 } }, 'its guest was never booted');

      // As on a host of its own, which has kept its files.
      const now = loadConfig(directory);
      const aside = readdirSync(directory).find((name) => name.startsWith(`${lost}.removed`))!;
      cpSync(join(directory, aside), join(directory, lost), { recursive: true });
      writeConfig(directory, before);
      await cluster.launch(lost);
      t.ok(await waitUntil(() => cluster.processes().length === 1, { timeoutMs: 60_000, everyMs: 50 }));
      t.match(await cluster.launch(lost), { status: 1, err: /MEMBER_REMOVED/ });
      writeConfig(directory, now);

      for (let added = 0; added < 2; added++) t.match(await run('member add'), { status: 0 });
      t.match(await run('status'), { out: /^PROTECTED: .* 1 replica failure/ });
    },
  );

  await t.test('the changed cluster stops and starts', async (t) => {
    t.match(await cluster.down(), { status: 0 });
    t.same(cluster.leftovers(), []);
    t.match(await cluster.up(), { status: 0 });
  });
});
