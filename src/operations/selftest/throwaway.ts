/** A test VM from its creation to its removal. */
import { existsSync, mkdirSync, realpathSync, rmdirSync } from 'node:fs';
import { join } from 'node:path';

import { selftestKernel } from '../../adapters/qemu/guest-files.js';
import type { ClusterConfig, NodeConfig } from '../../api/config/config.js';
import type { ClusterPlace } from '../../api/directory/cluster.js';
import { qemuVmOf } from '../../api/directory/vm-shape.js';
import type { EventRecord } from '../../api/admin/events.js';
import { verdictOf } from '../../api/admin/protection.js';
import type { ReplicaStatus } from '../../api/admin/status.js';
import { boundsOf } from '../../api/config/timeouts.js';
import { hasMachines, openCluster, type OpenCluster } from '../../hosts/open-cluster.js';
import { testBridgeOf } from '../../hosts/selftest/test-vm.js';
import type { Needs } from '../../hosts/trial/needs.js';
import { withLock } from '../../hosts/vm-lock.js';
import { bounds } from '../../lib/bounds.js';
import { exitCodes, FalconError, messageOf } from '../../lib/errors.js';
import { falconCommand } from '../../lib/shell.js';
import { blockedText, portFindings } from '../port-findings.js';
import { rdmaFindings } from '../check/rdma-findings.js';
import { rehearseCluster } from '../check/rehearsal.js';
import { requirePassed } from '../check/verdict.js';
import { addBootFile, withOwnBootFiles } from '../create/boot-files.js';
import { type ClusterSpec, makeCluster, settleCluster } from '../create/create.js';
import { destroyVm } from '../lifecycle/destroy.js';
import { waitForProtection } from '../lifecycle/protection.js';
import type { Loss, Output } from '../output.js';
import { fetchAll, primaryOf } from '../replicas.js';
import { Agents } from './agents.js';
import { Client } from './client.js';
import type { Deadline } from './deadline.js';
import type { Checks, Observations } from './report.js';

export interface Run {
  readonly spec: ClusterSpec;
  readonly deadline: Deadline;
  readonly checks: Checks;
  readonly seen: Observations;
  readonly output: Output;
}

export interface RunningVm extends Run {
  readonly cluster: OpenCluster;
  readonly agents: Agents;
  readonly client: Client;
}

export const silent: Output = { out: () => undefined, say: () => undefined };

/** /tmp may be in memory, where an fsync costs nothing. */
const parentDirectory = '/var/tmp';

/** Runs `work` once the VM responds and is protected, and then removes the VM, whatever has happened. */
export async function withTestVm<T>(
  run: Run,
  described: ClusterConfig,
  work: (vm: RunningVm) => Promise<T>,
): Promise<T> {
  const { spec, deadline, checks, seen, output } = run;
  const directory = join(realpathSync(parentDirectory), `falcon-${described.cluster}`);
  const config = withOwnBootFiles(withBridges(described), directory);
  const agents = new Agents({ directory, config });
  // Anybody may create files beside it, and this fails if the name is taken.
  mkdirSync(directory, { mode: 0o700 });
  try {
    deadline.check();
    seen.hosts = await agents.open(deadline.leftMs + bounds.selftestExpiryMs);
    const quiet = { ...silent, say: output.say };
    const settled = await settleCluster(directory, config, spec, quiet);
    await rehearse({ directory, config: settled }, quiet);
    await makeCluster(directory, settled, quiet, addKernel);
    return await startAndRun(run, openCluster(directory), agents, work);
  } finally {
    const failures = [...(await agents.close()), ...(await removeRest(directory, config.cluster))];
    if (failures.length === 0) checks.pass('cleanup', 'the test VM and its network are removed');
    else {
      checks.fail('cleanup', failures.join('; '));
      output.say(`warning: parts of ${config.cluster} may be left: ${failures.join('; ')}`);
    }
  }
}

/** The paths are tried later, as a check of the report. Errors: SELFTEST_REFUSED. */
async function rehearse(place: ClusterPlace, output: Output): Promise<void> {
  const { nodes } = place.config;
  // A resync may stage all of a guest's memory once more.
  const spareOf = ({ vm }: NodeConfig): number =>
    bounds.selftestDaemonMiB + (vm ? qemuVmOf(place.config).memoryMiB : 0);
  const needs = (node: NodeConfig): Needs => ({
    memory: true,
    spareMiB: (hasMachines(place) ? [node] : nodes).reduce((sum, one) => sum + spareOf(one), 0),
  });
  requirePassed(await rehearseCluster(place, needs, 'start'), { refusal: 'SELFTEST_REFUSED' }, output);
}

function withBridges(config: ClusterConfig): ClusterConfig {
  const bridges = [testBridgeOf(config.cluster)];
  return {
    ...config,
    nodes: config.nodes.map((node) => (node.ssh !== null && node.vm ? { ...node, bridges } : node)),
  };
}

/** A direct boot needs an initrd, which this kernel ignores. */
async function addKernel(directory: string): Promise<void> {
  const kernel = selftestKernel();
  for (const name of ['kernel', 'initrd'] as const) await addBootFile(directory, name, kernel, '');
}

/** A blocked fallback is a warning, since the VM runs without it. Errors: SELFTEST_FAILED. */
async function tryPaths({ host, config }: OpenCluster, { output }: Run): Promise<void> {
  const findings = await portFindings(host, config.nodes);
  const blocked = blockedText(findings);
  if (blocked !== null) throw new FalconError('SELFTEST_FAILED', blocked);
  for (const { what, state, found } of findings)
    if (state === 'warning') output.say(`warning: ${what}: ${found}`);
}

/** Replicas whose records do not arrive would only fail to elect a primary. Errors: SELFTEST_FAILED. */
async function tryRdma(cluster: OpenCluster): Promise<void> {
  const faults = (await rdmaFindings(cluster)).filter(({ state }) => state === 'bad');
  const texts = faults.map(({ what, found, remedy }) => `${what}: ${found} (${remedy})`);
  if (texts.length > 0) throw new FalconError('SELFTEST_FAILED', texts.join('; '));
}

async function startAndRun<T>(
  run: Run,
  cluster: OpenCluster,
  agents: Agents,
  work: (vm: RunningVm) => Promise<T>,
): Promise<T> {
  const { deadline, checks, seen } = run;
  let client: Client | undefined;
  try {
    const vm = await checks.during('start', async () => {
      if (hasMachines(cluster)) await tryPaths(cluster, run);
      await tryRdma(cluster);
      await awaitProtection({ cluster, deadline });
      client = new Client({
        send: (datagram) => agents.send(datagram),
        // Hosts that are too slow for the default timing get fewer requests too.
        intervalMs: Math.max(cluster.config.timing.heartbeatMs, bounds.selftestRequestMs),
        patienceMs: boundsOf(cluster).primaryWaitMs,
        interrupt: deadline,
      });
      await client.fresh();
      return { ...run, cluster, agents, client };
    });
    return await work(vm);
  } finally {
    client?.stop();
    if (deadline.signal === null) seen.events = await eventsOf(cluster);
  }
}

/** Starts the replicas that do not run, and returns the primary. Errors: SELFTEST_FAILED, START_FAILED, INTERRUPTED. */
export async function awaitProtection({
  cluster,
  deadline,
}: Pick<RunningVm, 'cluster' | 'deadline'>): Promise<ReplicaStatus> {
  for (;;) {
    deadline.check();
    let health = '';
    const code = await waitForProtection(cluster, deadline, {
      ...silent,
      out: (line) => void (health = line),
    });
    if (code !== exitCodes.ok) throw new FalconError('SELFTEST_FAILED', health);
    const primary = await protectedPrimary(cluster);
    if (primary !== null) return primary;
  }
}

/** null: the VM is not fully protected now. */
export async function protectedPrimary(cluster: OpenCluster): Promise<ReplicaStatus | null> {
  const primary = primaryOf(await fetchAll(cluster));
  if (primary === null) return null;
  const { serving, tolerated, designed } = verdictOf(primary);
  return serving && tolerated === designed ? primary : null;
}

async function eventsOf({ config, host }: OpenCluster): Promise<EventRecord[]> {
  const journals = await Promise.allSettled(config.nodes.map(({ name }) => host(name).journal()));
  return journals
    .flatMap((journal) => (journal.status === 'fulfilled' ? journal.value : []))
    .sort((a, b) => a.at.localeCompare(b.at));
}

/** The operator's directory, and the part of any host whose agent has died. Returns why that failed. */
async function removeRest(directory: string, cluster: string): Promise<string[]> {
  const confirm = ({ wanted }: Loss): void => {
    if (wanted !== cluster) throw new FalconError('DESTROY_REFUSED', `${wanted} is not the test VM`);
  };
  try {
    if (existsSync(join(directory, 'falcon.json')))
      await withLock(directory, { needs: 'any' }, () =>
        destroyVm(directory, { without: [], confirm }, silent),
      );
    else if (existsSync(directory)) rmdirSync(directory);
    return [];
  } catch (error) {
    return [`${messageOf(error)}; run ${falconCommand('destroy', directory)}`];
  }
}
