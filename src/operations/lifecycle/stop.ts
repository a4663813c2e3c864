/** Stopping all replicas of a cluster, or one. */
import { refuseElsewhere } from '../../api/host/claim.js';
import { isHeard } from '../../api/admin/status.js';
import { boundsOf } from '../../api/config/timeouts.js';
import { nodeNamed } from '../../api/directory/cluster.js';
import { hasMachines, type OpenCluster, openDespiteTypo } from '../../hosts/open-cluster.js';
import { localSession } from '../../hosts/sessions.js';
import { asFalconError, FalconError, formatError } from '../../lib/errors.js';
import { stopReplica } from './leaving.js';
import { openWhereItIs } from '../moved.js';
import type { Output } from '../output.js';
import { answered, fetchAll, unreachedReason } from '../replicas.js';
import { finishRemovals } from './retire.js';
import { shutDownGuest, stopInOrder, type CutAfterMs, type StopPlan } from './shutdown.js';

export interface StopParams {
  /** Stop this replica alone; the VM keeps running. */
  readonly node: string | null;
  readonly cutAfterMs: CutAfterMs;
}

/** Errors: STOP_REFUSED, CLUSTER_ELSEWHERE, HOST_UNREACHABLE, those of shutDownGuest. */
export async function stopReplicas(
  directory: string,
  { node: only, cutAfterMs }: StopParams,
  output: Output,
): Promise<void> {
  const place = await openWhereItIs(directory, output, openDespiteTypo);
  if (only !== null) {
    await stopReplica(place, nodeNamed(place.config, only), output);
    return;
  }
  if (hasMachines(place)) await requireRunningHosts(place);
  else refuseElsewhere(place);
  const plan = await shutDownGuest(place, cutAfterMs, output);
  await finishRemovals(place, output);
  if (hasMachines(place)) return stopMachines(place, plan, output);
  const running = await stopHere(place, plan);
  output.out(running.length === 0 ? 'nothing was running' : `stopped ${running.join(', ')}`);
}

/** Stops a cluster that is on this machine alone. Returns the replicas that were running. Errors: STOP_REFUSED, STOP_FAILED. */
export function stopHere(place: OpenCluster, { conditions }: StopPlan): Promise<readonly string[]> {
  const { hostStopMs, hostScriptMs, coreAtStopMs } = boundsOf(place);
  const params = { cluster: place.config.cluster, conditions };
  return localSession(place.directory).request('stop-all', params, hostStopMs + hostScriptMs + coreAtStopMs);
}

/**
 * A host that this command cannot reach, and the replicas can, would keep running alone. Errors:
 * HOST_UNREACHABLE.
 */
export async function requireRunningHosts(place: OpenCluster): Promise<void> {
  const rows = await fetchAll(place);
  const peers = answered(rows).flatMap((row) => row.peers.filter((peer) => isHeard(peer, boundsOf(place))));
  const reasons = rows.flatMap((row) =>
    'error' in row && row.error.code === 'HOST_UNREACHABLE' && peers.some(({ name }) => name === row.node)
      ? [`${row.node} runs, and this command cannot reach it (${unreachedReason(row)})`]
      : [],
  );
  if (reasons.length > 0)
    throw new FalconError('HOST_UNREACHABLE', `nothing was stopped: ${reasons.join('; ')}`);
}

/** Those that can be reached. Errors: the first of those that cannot, or that were not stopped. */
async function stopMachines({ config, host }: OpenCluster, plan: StopPlan, output: Output): Promise<void> {
  const names = config.nodes.map(({ name }) => name);
  const outcomes = await stopInOrder(plan, names, (name, condition) => host(name).stop(condition));
  const of = (wanted: boolean): string => names.filter((_name, i) => isValue(outcomes[i], wanted)).join(', ');
  if (of(true) !== '') output.out(`stopped ${of(true)}`);
  if (of(false) !== '') output.out(`not running: ${of(false)}`);
  const failed = outcomes.flatMap((outcome) =>
    outcome.status === 'rejected' ? [asFalconError(outcome.reason)] : [],
  );
  for (const other of failed.slice(1)) output.say(formatError(other));
  if (failed[0] !== undefined) throw failed[0];
}

function isValue(outcome: PromiseSettledResult<boolean> | undefined, wanted: boolean): boolean {
  return outcome?.status === 'fulfilled' && outcome.value === wanted;
}
