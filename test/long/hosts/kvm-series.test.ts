// A running Linux guest moves between the QEMUs of Debian 12 and 13 under KVM, as it does while hosts are upgraded.
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';

import t from 'tap';

import { repositoryRoot } from '../../../src/lib/root.js';
import { testStream, timeoutMs } from '../../kvm/run-stream.js';
import { testUnderKvm } from '../../kvm/run.js';

t.setTimeout(8 * timeoutMs);

const build = (series: string): string =>
  execFileSync(join(repositoryRoot, 'cluster/qemu/build'), ['--series', series], { encoding: 'utf8' }).trim();
const binaries = { '7.2': build('7.2'), '10.0': build('10.0') };

for (const [from, to] of [
  ['7.2', '10.0'],
  ['10.0', '7.2'],
] as const) {
  const plan = { source: 'kvm-clock', qemu: { primary: binaries[from], backup: binaries[to] } } as const;
  await t.test(`resyncs and a failover from QEMU ${from} to ${to}`, { timeout: 2 * timeoutMs }, (t) =>
    testUnderKvm(t, { ...plan, checkpoints: 5, timeoutMs }),
  );
  await t.test(`the checkpoint stream from QEMU ${from} to ${to}`, { timeout: 2 * timeoutMs }, (t) =>
    testStream(t, { ...plan, accelerator: 'kvm', checkpoints: 20 }),
  );
}
