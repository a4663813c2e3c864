/** Automatic NUMA balancing must not put pages that the guest only reads into KVM's dirty log. */
import { join } from 'node:path';

import t from 'tap';

import { repositoryRoot } from '../../../src/lib/root.js';
import { temporaryDirectory } from '../../support/directory.js';
import { runWithKvm } from '../../support/kvm.js';
import type { NumaResults } from '../../kvm/numa-inside.js';
import { buildKernel } from '../../kvm/run.js';

const timeoutMs = 400_000;
t.setTimeout(2 * timeoutMs);

const inside = join(repositoryRoot, 'dist/test/kvm/numa-inside.js');
const kernel = buildKernel(temporaryDirectory(t), 'reader.S');
const { stdout, stderr } = await runWithKvm([process.execPath, inside, kernel], { timeoutMs, numa: true });
const line = stdout.split('\n').find((one) => one.startsWith('{'));
if (line === undefined) throw new Error(`no results: ${stdout}${stderr}`);
t.comment(stderr.match(/^measure: .*/gm)?.join('\n'));
const { ramfs, tmpfs, falcon, numa } = JSON.parse(line) as NumaResults;

t.strictSame(
  ramfs,
  { dirty: 4096, policy: 'default' },
  'in memory that is scanned, all that is read becomes dirty',
);
// Linux scans a tmpfs file without a policy only since its commit d230991493b5.
t.comment(`in a tmpfs file without a policy, ${tmpfs.dirty} of 4096 pages become dirty on this kernel`);
t.strictSame(falcon, { dirty: 0, policy: 'local' }, "in a guest's RAM file nothing does");
t.strictSame(numa, { nodes: 2, balancing: true }, 'doctor sees such a host');
