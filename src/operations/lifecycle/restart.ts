/** Rolling restart: one replica after the other, while the VM serves. */
import { nodeNamed } from '../../api/directory/cluster.js';
import { verdictOf } from '../../api/admin/protection.js';
import type { ReplicaStatus } from '../../api/admin/status.js';
import { boundsOf } from '../../api/config/timeouts.js';
import type { MemberStanding } from '../../guest/verdict.js';
import type { Build } from '../../hosts/host.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { ordered } from '../../hosts/stop-condition.js';
import { Progress } from '../../lib/progress.js';
import { bounds } from '../../lib/bounds.js';
import { exitCodes, FalconError } from '../../lib/errors.js';
import { Interrupt } from '../../lib/interrupt.js';
import { monotonicMs } from '../../lib/time.js';
import { letGo } from './leaving.js';
import { openWhereItIs } from '../moved.js';
import type { Output } from '../output.js';
import { answered, fetchAll, primaryOf, refuseOlder, refuseSilence } from '../replicas.js';
import { faultsText } from '../observe/survival.js';
import { isOutdated, refuseStranger } from '../versions.js';
import { waitForReplica } from './waiting.js';

const unready: readonly MemberStanding[] = ['syncing', 'no-guest', 'faulty'];

export interface RestartParams {
  /** Restart this replica alone. */
  readonly node: string | null;
  /** Skip replicas that run the Falcon and the QEMU that their host has installed. */
  readonly outdated: boolean;
}

/** Errors: VERSION_MISMATCH before anything stops, DAEMON_UNREACHABLE, those of restartReplicas. */
export async function restartCluster(
  directory: string,
  { node: only, outdated }: RestartParams,
  output: Output,
): Promise<void> {
  const cluster = await openWhereItIs(directory, output);
  if (only !== null) nodeNamed(cluster.config, only);
  const rows = await fetchAll(cluster);
  refuseOlder(rows);
  refuseSilence(cluster, rows);
  const running = answered(rows).filter(({ node }) => only === null || node === only);
  if (running.length === 0) throw new FalconError('DAEMON_UNREACHABLE', `${only} does not answer`);
  const builds = new Map<string, Build>();
  for (const { node } of running) builds.set(node, await cluster.host(node).installed());
  const due = running.filter((replica) => !outdated || isOutdated(replica, builds.get(replica.node)!));
  for (const replica of due) refuseStranger(replica, builds.get(replica.node)!, answered(rows), builds);
  if (due.length === 0) output.out('all replicas run what is installed');
  await restartReplicas(
    cluster,
    due.map(({ node }) => node),
    output,
  );
}

/** One at a time: each has rejoined before the next one stops. Errors: those of restartOne, INTERRUPTED. */
export async function restartReplicas(
  cluster: OpenCluster,
  nodes: readonly string[],
  output: Output,
): Promise<void> {
  if (nodes.length === 0) return;
  const primary = primaryOf(await fetchAll(cluster));
  const absent =
    primary === null ? [] : verdictOf(primary).members.filter(({ standing }) => standing === 'unreachable');
  // One that is cut off comes first, since the others cannot be spared without it. The primary comes last, and hands over once.
  const rank = (name: string): number =>
    name === primary?.node ? 1 : absent.some(({ node }) => node === name) ? -1 : 0;
  const order = nodes.toSorted((a, b) => rank(a) - rank(b));
  using interrupt = new Interrupt();
  for (const node of order) {
    interrupt.check();
    await restartOne(cluster, node, interrupt, output);
  }
}

/** Members that are still syncing finish first, so that they can protect the VM while this one is away. Errors: STOP_REFUSED. */
export async function untilOthersAreWhole(
  cluster: OpenCluster,
  node: string,
  interrupt: Interrupt,
  output: Output,
): Promise<void> {
  const progress = new Progress(output);
  for (
    const end = monotonicMs() + boundsOf(cluster).adminSyncMs;
    ;
    await interrupt.pause(bounds.statusWatchMs)
  ) {
    interrupt.check();
    const primary = primaryOf(await fetchAll(cluster));
    if (primary === null) return;
    const { outage, members } = verdictOf(primary);
    const lacking = members.filter((one) => one.node !== node && unready.includes(one.standing));
    if (outage === 'stopped' || lacking.length === 0) return;
    if (monotonicMs() >= end)
      throw new FalconError('STOP_REFUSED', `${faultsText(lacking)}, so ${node} is not restarted`);
    progress.report(`waiting to restart ${node}: ${faultsText(lacking)}`);
  }
}

async function restartOne(
  cluster: OpenCluster,
  node: string,
  interrupt: Interrupt,
  output: Output,
): Promise<void> {
  const statusNow = async (): Promise<ReplicaStatus> => {
    const replica = answered(await fetchAll(cluster)).find((one) => one.node === node);
    if (replica === undefined)
      throw new FalconError('DAEMON_UNREACHABLE', `${node} does not answer any more`);
    return replica;
  };
  // A guest that cannot be adopted serves nobody, and outlives the restart, which may be what it waits for.
  let condition = ordered;
  if ((await statusNow()).guest.waitsFor === undefined) {
    await untilOthersAreWhole(cluster, node, interrupt, output);
    // Another one may lead by now, and others may be gone.
    condition = await letGo(cluster, await statusNow(), output, interrupt);
  }
  await cluster.host(node).restart(condition);
  const { text, code } = await waitForReplica(cluster, nodeNamed(cluster.config, node), interrupt, output);
  if (code !== exitCodes.ok) throw new FalconError('START_FAILED', text);
  output.out(text);
  await interrupt.pause(boundsOf(cluster).pollMs);
}
