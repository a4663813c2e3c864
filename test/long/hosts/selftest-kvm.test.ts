/** `falcon selftest` with KVM over soft-RoCE, in the test bed. */
import { dirname } from 'node:path';

import t from 'tap';

import { bedSettings } from '../../../cluster/demo/rdma-bed.js';
import { selftestKernel } from '../../../src/adapters/qemu/guest-files.js';
import { parseConfig } from '../../../src/api/config/config.js';
import { selftestLines } from '../../../src/cli/selftest-printer.js';
import type { SelftestReport } from '../../../src/operations/selftest/report.js';
import { qemuBinary } from '../../qemu/lab.js';
import { runBed } from '../../softroce/bed.js';
import { failuresOf, selftestCommand } from '../../support/selftest.js';

const slow = 4;
const limitSeconds = 700 * slow;
const timeoutMs = 1000 * (limitSeconds + 10);
t.setTimeout(timeoutMs + 60_000);

const defaults = parseConfig({
  version: 1,
  cluster: 'bed-00000000',
  nodes: [{ name: 'h1', address: '10.77.0.1' }],
});
// An audited checkpoint reads all memory, which takes the bed seconds.
const guard = { hangMs: 30_000, logSlowMs: 20_000, silentMs: 30_000 };
const settings = JSON.stringify({ ...bedSettings(defaults), guard });
const command = [
  ...['sh', '-c', 'echo "$SETTINGS" >/tmp/settings.json && exec "$@" --settings /tmp/settings.json', 'sh'],
  ...selftestCommand,
  ...['--fabric', 'verbs', '--accelerator', 'kvm', '--cpu-model', 'Nehalem'],
  ...['--qemu', qemuBinary(), '--memory', '32M', '--dirty-rate', '16M', '--json'],
];
const bed = [
  ...['--kvm', '--slow', String(slow), '--limit', String(limitSeconds)],
  ...['--env', `SETTINGS=${settings}`, '--env', `FALCON_CACHE=${dirname(selftestKernel())}`],
];

const { ended, stdout, stderr } = await runBed([...bed, '--', ...command], { timeoutMs });
t.equal(ended, 0, ended === 0 ? 'it passes' : `${stdout}${stderr}`);
const report = JSON.parse(/^\{[^]*^\}/m.exec(stdout)![0]) as SelftestReport;
t.comment(selftestLines(report).join('\n'));
t.same(failuresOf(report), {});
t.has(report.vm, { accelerator: 'kvm', fabric: 'verbs' });
t.equal(report.failovers.length, 3);
t.match(report.checks.find(({ name }) => name === 'clock')?.detail, /kvmclock kept time/);
