/** Stopping all replicas of a cluster, or one. */
import { refuseElsewhere } from '../../api/host/claim.js';
import { nodeNamed } from '../../api/directory/cluster.js';
import { findDaemon, stopCluster } from '../../api/host/lifecycle.js';
import { hasMachines, openDespiteTypo } from '../../hosts/open-cluster.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { asFalconError, formatError } from '../../lib/errors.js';
import { repositoryRoot } from '../../lib/root.js';
import { stopReplica } from './leaving.js';
import { openWhereItIs } from '../moved.js';
import type { Output } from '../output.js';
import { shutDownGuest } from './vm-power.js';

export interface StopParams {
  /** Stop this replica alone; the VM keeps running. */
  readonly node: string | null;
  /** How long the guest may take to shut down before its power is cut. */
  readonly graceMs: number;
}

/** Errors: STOP_REFUSED, CLUSTER_ELSEWHERE, HOST_UNREACHABLE. */
export async function stopReplicas(
  directory: string,
  { node: only, graceMs }: StopParams,
  output: Output,
): Promise<void> {
  const place = await openWhereItIs(directory, output, openDespiteTypo);
  if (only !== null) {
    await stopReplica(place, nodeNamed(place.config, only), output);
    return;
  }
  if (!hasMachines(place)) refuseElsewhere(place);
  await shutDownGuest(place, graceMs, output);
  if (hasMachines(place)) return stopMachines(place, output);
  const running = place.config.nodes.filter(({ name }) => findDaemon(place.directory, name) !== null);
  await stopCluster(repositoryRoot, place, output.say);
  output.out(
    running.length === 0 ? 'nothing was running' : `stopped ${running.map(({ name }) => name).join(', ')}`,
  );
}

/** Those that can be reached. Errors: the first of those that cannot, or that were not stopped. */
async function stopMachines({ config, host }: OpenCluster, output: Output): Promise<void> {
  const names = config.nodes.map(({ name }) => name);
  const outcomes = await Promise.allSettled(names.map((name) => host(name).stop()));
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
