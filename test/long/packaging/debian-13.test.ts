/**
 * A VM on two hosts with Debian 12 and one with Debian 13: guests are copied between their versions of QEMU both ways, and
 * clients keep what they wrote. The package is built in a Debian 13 first.
 */
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';

import t from 'tap';

import { RemoteClient } from '../../../cluster/demo/remote-client.js';
import type { StatusRow } from '../../../src/api/admin/status.js';
import { repositoryRoot } from '../../../src/lib/root.js';
import { waitUntil } from '../../../src/lib/time.js';
import { answered, primaryOf } from '../../../src/operations/replicas.js';
import { temporaryDirectory } from '../../support/directory.js';
import { Machines, whyNoMachines } from '../../support/machines.js';
import { expectServed } from '../../support/serving.js';

const cannot = whyNoMachines();
const limitMs = 3_600_000;
const answerMs = 30_000;
t.setTimeout(limitMs);

const built = (script: string, ...words: string[]): string =>
  execFileSync(join(repositoryRoot, script), words, {
    encoding: 'utf8',
    stdio: ['ignore', 'pipe', 'inherit'],
    timeout: limitMs,
  }).trim();

t.test(
  'hosts with Debian 12 and 13 have copies of one VM',
  cannot === null ? {} : { skip: cannot },
  async (t) => {
    const deb = built('cluster/package/build');
    const trixie = { h3: built('cluster/package/for-debian', 'trixie') };
    const machines = await Machines.start({ names: ['h1', 'h2', 'h3'], deb, trixie });
    t.teardown(() => machines.stop());
    t.match(machines.ssh('h3', 'cat /etc/debian_version; qemu-system-x86_64 --version; true'), {
      out: /^13/,
    });

    const dir = join(temporaryDirectory(t), 'vm');
    const hosts = machines.names.flatMap((name) => ['--host', `root@${name}`]);
    const falcon = (command: string, ...words: string[]): ReturnType<Machines['falcon']> =>
      machines.falcon(command, dir, ...words);
    const made = falcon('init', ...hosts, '--bridge', 'br0', '--address', '10.88.0.50/24');
    t.match(made, { status: 0 }, made.err);
    const up = falcon('up');
    t.match(up, { status: 0, out: /serves/ }, up.err);
    t.teardown(() => void falcon('down'));
    const rows = (): StatusRow[] => JSON.parse(falcon('status', '--json').out) as StatusRow[];
    const allWhole = (): boolean =>
      answered(rows()).filter(({ guest }) => guest.state === 'ready').length === machines.names.length;
    t.ok(await waitUntil(() => allWhole(), { timeoutMs: 4 * answerMs, everyMs: 500 }), 'all have a copy');

    const where = { netns: machines.operator, host: '10.88.0.50', port: 6379 };
    const client = await RemoteClient.start({ ...where, seed: 13, depth: 4 });
    t.teardown(() => client.stop());
    await client.say('write', answerMs);
    for (const name of ['h3', 'h1', 'h3']) {
      const moved = falcon('transfer-leader', '--to', name);
      t.match(moved, { status: 0 }, moved.err);
      // So that the next one has a copy that this one's QEMU has made.
      for (const other of machines.names.filter((one) => one !== name)) {
        const copied = falcon('sync', '--node', other);
        t.match(copied, { status: 0 }, copied.err);
      }
      await expectServed(t, client);
    }
    await machines.kill('h3');
    t.ok(
      await waitUntil(() => (primaryOf(rows())?.node ?? 'h3') !== 'h3', {
        timeoutMs: answerMs,
        everyMs: 200,
      }),
    );
    await expectServed(t, client);
  },
);
