/** CPU probes against real KVM. */
import { join } from 'node:path';

import t from 'tap';

import { repositoryRoot } from '../../../src/lib/root.js';
import { runWithKvm } from '../../support/kvm.js';
import type { CpuResults } from '../../kvm/cpu-inside.js';

const timeoutMs = 400_000;
t.setTimeout(2 * timeoutMs);

const inside = join(repositoryRoot, 'dist/test/kvm/cpu-inside.js');
// No slowed clock: it multiplies the TSC frequency, and above 8.5 GHz QEMU's tolerance check overflows.
const { stdout, stderr } = await runWithKvm([process.execPath, inside], { timeoutMs });
const line = stdout.split('\n').find((one) => one.startsWith('{'));
if (line === undefined) throw new Error(`no results: ${stdout}${stderr}`);
const { best, vcpu, knightsMill, tscKhz } = JSON.parse(line) as CpuResults;
t.comment(`${best}: ${vcpu.vendor}, TSC ${vcpu.tscKhz} kHz, scaling ${vcpu.tscScaling}`);

t.match(best, /^[\w-]+-v\d+(,\+[\w-]+)*$/, 'the best model has a versioned name');
t.match(vcpu.vendor, /^[A-Za-z]{12}$/);
const has = (feature: string): boolean => vcpu.features.includes(feature);
t.same(
  ['sse4.2', 'popcnt', 'tsc-adjust'].filter(has),
  ['sse4.2', 'tsc-adjust'],
  'features are added and removed',
);
t.same(['vmx', 'svm', 'invtsc'].filter(has), [], 'it has nothing that checkpoints do not support');
t.match(knightsMill, { problem: /KnightsMill: it lacks .*avx512er/ }, 'missing features are named');
t.not(tscKhz.source, vcpu.tscKhz, 'the source of the checkpoint is 200 ppm faster');
t.strictSame([tscKhz.before, tscKhz.after], [null, tscKhz.source], 'the guest keeps that frequency');
