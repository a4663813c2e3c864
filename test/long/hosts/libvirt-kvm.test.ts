/** protect, a failover and unprotect under KVM, with the host's own CPU and Hyper-V's enlightenments. */
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import t from 'tap';

import { repositoryRoot } from '../../../src/lib/root.js';
import type { LibvirtResults } from '../../kvm/libvirt-inside.js';
import { runWithKvm, SLOW } from '../../support/kvm.js';

const timeoutMs = 2_400_000;
t.setTimeout(2 * timeoutMs);

// The test bed can neither install nor download.
const run = (script: string, ...args: string[]): void =>
  void execFileSync(join(repositoryRoot, script), args);
run('cluster/setup', join(repositoryRoot, 'cluster/demo/libvirt-packages'));
run('cluster/guest/build', '--disk');

const inside = join(repositoryRoot, 'dist/test/kvm/libvirt-inside.js');
const { stdout, stderr } = await runWithKvm([process.execPath, inside], { timeoutMs, slow: 2 * SLOW });
const line = stdout.split('\n').find((one) => one.startsWith('{'));
if (line === undefined) throw new Error(`no results: ${stdout}${stderr}`);
const { bootLog, cpu, served, clockSteps } = JSON.parse(line) as LibvirtResults;

t.match(bootLog, /Hypervisor detected: Microsoft Hyper-V/, 'the guest uses the enlightenments');
t.match(bootLog, /Switched to clocksource hyperv_clocksource_tsc_page/);
t.match(cpu, { 'hv-time': 'on', 'hv-vapic': 'on', 'hv-spinlocks': '0x1fff', kvm: 'off', pmu: 'on' });
t.match(cpu, { 'hv-synic': 'on', 'hv-stimer-direct': 'on' });
t.ok(cpu['vmx'] === 'on' || cpu['svm'] === 'on', 'it could be a hypervisor');
t.same(
  served,
  [true, true, true],
  'its connection and its timers go on after protect, a failover and unprotect',
);
for (const { guestMs, hostMs } of clockSteps)
  t.ok(guestMs > 0 && guestMs < hostMs + 1000, `its clock advances: ${guestMs} ms in ${hostMs} ms`);
t.equal(clockSteps.length, 3);
