/** Members whose hosts come back with another CPU. A wrapper around QEMU changes the vendor in chosen namespaces. */
import { rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';

import t from 'tap';

import { memberIn, verdictOf } from '../../../src/api/admin/protection.js';
import { qemuBinary } from '../../qemu/lab.js';
import { temporaryDirectory } from '../../support/directory.js';
import { falcon, LiveCluster } from '../../support/live-cluster.js';

const wrapper = `#!/bin/bash
here=\${0%/*} namespace=$(ip netns identify) words=() last=
for word; do
    [[ $last == -cpu && -e $here/odd-\${namespace##*-} ]] && word+=,vendor=AuthenticAMD
    words+=("$word") last=$word
done
exec "$here/qemu-real" "\${words[@]}"
`;

t.setTimeout(600_000);

void t.test(
  'an incompatible member votes, and never counts as protection',
  { timeout: 600_000 },
  async (t) => {
    const folder = temporaryDirectory(t);
    const qemu = join(folder, 'qemu');
    writeFileSync(qemu, wrapper, { mode: 0o755 });
    symlinkSync(qemuBinary(), join(folder, 'qemu-real'));
    symlinkSync(join(dirname(qemuBinary()), 'share'), join(folder, 'share'));
    const cluster = await LiveCluster.init(
      t,
      '--accelerator',
      'tcg',
      '--qemu',
      qemu,
      '--cpu-model',
      'Westmere-v1,+rdrand',
    );
    t.has(await cluster.up(), { status: 0 });
    const before = await cluster.primary();
    t.ok(before.cpu?.features.includes('rdrand'));
    const backups = before.peers.map(({ name }) => name);

    for (const node of backups) {
      writeFileSync(join(folder, `odd-${node}`), '');
      const restarted = await falcon('restart', cluster.directory, '--node', node);
      t.match(restarted.err, new RegExp(`CPU_MISMATCH: .*${node} has CPU vendor AuthenticAMD`));
      t.ok(await cluster.becomes(before.node, (status) => memberIn(verdictOf(status), node).votes));
    }
    const alone = await cluster.primary();
    t.has(verdictOf(alone), { serving: true, tolerated: 0 });
    t.equal(alone.guest.pid, before.guest.pid, 'the guest has kept running');
    t.match(
      (await falcon('status', cluster.directory)).out,
      /UNPROTECTED: h\d is incompatible \(CPU_MISMATCH: /,
    );
    for (const node of backups) t.equal((await cluster.replica(node)).guest.state, 'none');
    const mended = backups[0]!;
    t.match((await falcon('sync', cluster.directory, '--node', mended)).err, /CPU_MISMATCH/);

    rmSync(join(folder, `odd-${mended}`));
    t.has(await falcon('restart', cluster.directory, '--node', mended), { status: 0 });
    t.ok(await cluster.becomes(before.node, (status) => verdictOf(status).tolerated === 1));
  },
);
