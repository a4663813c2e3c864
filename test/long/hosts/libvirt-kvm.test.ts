/** protect, a failover and unprotect under KVM, with the host's own CPU: a default domain, and one with Hyper-V's enlightenments. */
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import t, { type Test } from 'tap';

import { repositoryRoot } from '../../../src/lib/root.js';
import type { LibvirtResults, Profile } from '../../kvm/libvirt-inside.js';
import { runWithKvm, SLOW } from '../../support/kvm.js';

const timeoutMs = 2_400_000;
const options = { timeout: 2 * timeoutMs };
t.setTimeout(2 * options.timeout);

// The test bed can neither install nor download.
const run = (script: string, ...args: string[]): void =>
  void execFileSync(join(repositoryRoot, script), args);
run('cluster/setup', join(repositoryRoot, 'cluster/demo/libvirt-packages'));
run('cluster/guest/build', '--disk');

async function roundTrip(t: Test, profile: Profile): Promise<LibvirtResults> {
  const command = [process.execPath, join(repositoryRoot, 'dist/test/kvm/libvirt-inside.js'), profile];
  const { stdout, stderr } = await runWithKvm(command, { timeoutMs, slow: 2 * SLOW });
  const line = stdout.split('\n').find((one) => one.startsWith('{'));
  if (line === undefined) throw new Error(`no results: ${stdout}${stderr}`);
  const results = JSON.parse(line) as LibvirtResults;
  const { cpu, served, clockSteps } = results;
  t.ok(cpu['vmx'] === 'on' || cpu['svm'] === 'on', 'it could be a hypervisor');
  t.same(
    served,
    [true, true, true],
    'its connection and its timers go on after protect, a failover and unprotect',
  );
  for (const { guestMs, hostMs } of clockSteps)
    t.ok(guestMs > 0 && guestMs < hostMs + 1000, `its clock advances: ${guestMs} ms in ${hostMs} ms`);
  t.equal(clockSteps.length, 3);
  return results;
}

void t.test('a default domain', options, async (t) => {
  const { bootLog } = await roundTrip(t, 'default');
  t.match(bootLog, /Hypervisor detected: KVM/);
  t.match(bootLog, /Switched to clocksource kvm-clock/);
});

void t.test("a domain with Hyper-V's enlightenments", options, async (t) => {
  const { bootLog, cpu } = await roundTrip(t, 'hyper-v');
  t.match(bootLog, /Hypervisor detected: Microsoft Hyper-V/, 'the guest uses them');
  t.match(bootLog, /Switched to clocksource hyperv_clocksource_tsc_page/);
  t.match(cpu, { 'hv-time': 'on', 'hv-vapic': 'on', 'hv-spinlocks': '0x1fff', kvm: 'off', pmu: 'on' });
  t.match(cpu, { 'hv-synic': 'on', 'hv-stimer-direct': 'on' });
});
