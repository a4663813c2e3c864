/** The acceptance test for a set of hosts. See docs/operating/selftest.md. */
import { qemuVmOf } from '../../api/directory/vm-shape.js';
import { bounds } from '../../lib/bounds.js';
import { onExit } from '../../lib/on-exit.js';
import { deadPathTexts, pairPaths } from '../observe/path-text.js';
import type { Output } from '../output.js';
import { answered, fetchAll } from '../replicas.js';
import { Deadline } from './deadline.js';
import { failEachHost } from './failovers.js';
import { examineAtRest, noteFaults, passGuest } from './guest-checks.js';
import { compareLatencies, measureDirtyRate, measureLatencies } from './measure.js';
import { Checks, type Latencies, type Observations, type SelftestReport } from './report.js';
import { describeTestVm, type TestSetup, testSpecOf, unreplicated } from './test-config.js';
import { awaitProtection, protectedPrimary, type RunningVm, withTestVm } from './throwaway.js';

export interface SelftestParams extends TestSetup {
  /** The most that the guest writes to its memory. */
  readonly dirtyBytesPerSecond: number;
  readonly limitMs: number;
}

/** Of the sustainable dirty rate, during audits and failovers. It leaves room for resyncs. */
const failoverShare = 1 / 8;

/** What goes wrong once a VM is started is a failed check. Errors: INTERRUPTED, SELFTEST_REFUSED, those of making a cluster. */
export async function runSelftest(params: SelftestParams, output: Output): Promise<SelftestReport> {
  const spec = testSpecOf(params);
  const config = await describeTestVm(spec, params.vm, output);
  const seen: Observations = {
    hosts: [],
    vm: null,
    latency: null,
    dirtyRate: null,
    failovers: [],
    events: [],
  };
  const checks = new Checks();
  const deadline = new Deadline(params.limitMs);
  const run = { spec, deadline, checks, seen, output };
  {
    using _ = onExit(() => deadline.dispose());
    try {
      output.say('measuring the test VM without replication');
      const baseline = await withTestVm(run, unreplicated(config), ({ client }) =>
        checks.during('load', () => measureLatencies(client)),
      );
      output.say(`starting ${config.cluster}`);
      await withTestVm(run, config, (vm) =>
        exercise(vm, baseline, params.dirtyBytesPerSecond).finally(() => noteFaults(vm.client, checks)),
      );
    } catch (error) {
      if (deadline.signal !== null) deadline.check();
      if (!checks.failed) throw error;
    }
  }
  return { ok: checks.all.every(({ result }) => result === 'pass'), checks: checks.all, ...seen };
}

/** What the daemons' own probes have found; empty if no pair has a second path. */
async function pathsText(cluster: RunningVm['cluster']): Promise<string> {
  const rows = answered(await fetchAll(cluster));
  const paths = pairPaths(rows).flatMap((pair) => pair.paths);
  const working = paths.filter(({ state }) => state === 'active' || state === 'standby');
  if (paths.length === 0) return '';
  return [`; ${working.length} of ${paths.length} paths work`, ...deadPathTexts(rows)].join('; ');
}

async function exercise(vm: RunningVm, baseline: Latencies, mostBytesPerSecond: number): Promise<void> {
  const { cluster, client, checks, seen, output } = vm;
  const { qemuVersion } = await checks.during('start', () => awaitProtection(vm));
  const { accelerator, cpuModel, cpus } = qemuVmOf(cluster.config);
  seen.vm = { fabric: cluster.config.fabric, accelerator, cpuModel, cpus, qemuVersion };
  const paths = await pathsText(cluster);
  checks.pass('start', `protected over ${seen.vm.fabric}, with ${cpus} vCPUs under ${accelerator}${paths}`);

  output.say('measuring latency and dirty rate');
  const latencies = await checks.during('load', () => measureLatencies(client));
  seen.latency = compareLatencies(baseline, latencies);
  const isProtected = async (): Promise<boolean> => (await protectedPrimary(cluster)) !== null;
  const ramp = { mostBytesPerSecond, replyMs: latencies.replyMs, isProtected };
  seen.dirtyRate = await checks.during('load', () => measureDirtyRate(client, ramp));
  checks.pass('load', 'the VM responded throughout the measurements');

  const dirtyBytesPerSecond = Math.max(
    failoverShare * seen.dirtyRate.bytesPerSecond,
    bounds.selftestDirtyMinBytes,
  );
  await failEachHost(vm, { kind: 'write', dirtyBytesPerSecond });
  await examineAtRest(client, checks);
  passGuest(client, checks);
}
