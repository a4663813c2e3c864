/** A real guest agent and the guest's usage, across a failover. */
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import t from 'tap';

import type { GuestUsage } from '../../../src/lib/guest-usage.js';
import { repositoryRoot } from '../../../src/lib/root.js';
import { waitUntil } from '../../../src/lib/time.js';
import { falcon, LiveCluster } from '../../support/live-cluster.js';
import { whyNoNamespaces } from '../../support/network.js';

const patience = { timeoutMs: 60_000, everyMs: 500 };
t.setTimeout(600_000);

async function usageOf(cluster: LiveCluster, holds: (usage: GuestUsage) => boolean): Promise<GuestUsage> {
  let usage: GuestUsage | undefined;
  const isThere = async (): Promise<boolean> => {
    ({ usage } = await cluster.primary());
    return usage !== undefined && holds(usage);
  };
  if (!(await waitUntil(isThere, patience))) throw new Error(`the usage is ${JSON.stringify(usage)}`);
  return usage!;
}

for (const backups of ['passive', 'active']) {
  await t.test(`with ${backups} backups`, { skip: whyNoNamespaces() ?? false }, async (t) => {
    const builder = join(repositoryRoot, 'cluster/guest/build');
    const image = execFileSync(builder, ['--service', 'agent', '--disk'], { encoding: 'utf8' }).trim();
    const cluster = await LiveCluster.init(
      t,
      ...['--kernel', join(image, 'vmlinux'), '--initrd', join(image, 'initrd')],
      ...['--accelerator', 'tcg', '--backups', backups, '--disk', '64M'],
    );
    cluster.configure(({ vm }) => ({ vm: { ...vm, ready: 'agent' } }));
    const { directory } = cluster;
    const ask = async <Result>(execute: string, args: object): Promise<Result> => {
      const ran = await falcon('agent', directory, JSON.stringify({ execute, arguments: args }));
      if (ran.status !== 0) throw new Error(ran.err);
      return (JSON.parse(ran.out) as { return: Result }).return;
    };
    const read = async (path: string): Promise<string> => {
      const handle = await ask<number>('guest-file-open', { path });
      const result = await ask<{ 'buf-b64': string }>('guest-file-read', { handle, count: 65_536 });
      return Buffer.from(result['buf-b64'], 'base64').toString();
    };
    t.match(await cluster.up(), { status: 0 });

    const before = await usageOf(cluster, ({ addresses }) => addresses !== null);
    t.match(before.addresses, [{ interface: 'eth0', address: /^10\./, prefix: 24 }]);
    t.ok(before.cpuMs > 0 && before.disks[0]!.writtenBytes > 0 && before.nics[0]!.sentFrames > 0);
    t.match(
      (await falcon('status', directory)).out,
      /^guest: up \d+ .*\(eth0\)\nusage on h\d: CPU .* written/m,
    );
    t.match(await falcon('agent', directory, 'guest-ping'), { status: 0, out: /^\{"return": \{\}\}\n$/ });
    t.match(await falcon('agent', directory, 'guest-dance'), { status: 1, err: /AGENT_FAILED.*guest-dance/ });

    const text = 'written through the agent\n'.repeat(1500);
    const handle = await ask<number>('guest-file-open', { path: '/note', mode: 'w' });
    await ask('guest-file-write', { handle, 'buf-b64': Buffer.from(text).toString('base64') });
    const old = await cluster.primary();
    await ask('guest-file-close', { handle });
    await cluster.kill(old);
    await cluster.primary(old.view);
    const after = await usageOf(cluster, ({ addresses }) => addresses !== null);
    t.equal(await read('/note'), text, 'the new primary has what the last reply confirmed');
    t.ok(after.uptimeMs > before.uptimeMs, 'the uptime continues');
    t.ok(after.uptimeMs > 500 * Number.parseFloat(await read('/proc/uptime')), "and is the guest's");
    t.notMatch((await falcon('events', directory)).out, '/note', 'arguments are not journaled');

    await ask('guest-exec', { path: '/bin/busybox', arg: ['sh', '-c', '/bin/busybox sleep 5; kill $PPID'] });
    await usageOf(cluster, ({ addresses }) => addresses === null);
    const silent = await falcon('agent', directory, 'guest-ping', '--timeout', '1');
    t.match(silent, { status: 8, err: /AGENT_UNAVAILABLE/ });
    t.match(await cluster.primary(), { protection: { serving: true } });
  });
}
