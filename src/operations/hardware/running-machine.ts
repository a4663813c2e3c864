/** What the commands that change a running VM have in common: who takes part, and waiting for them. */
import { memberIn, verdictOf } from '../../api/admin/protection.js';
import type { ReplicaStatus, StatusRow } from '../../api/admin/status.js';
import { boundsOf } from '../../api/config/timeouts.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { Progress } from '../../lib/progress.js';
import { bounds } from '../../lib/bounds.js';
import { FalconError } from '../../lib/errors.js';
import { listed } from '../../lib/names.js';
import { monotonicMs, sleep } from '../../lib/time.js';
import type { Output } from '../output.js';
import { answered, fetchAll, fetchElected, primaryOf, refuseSilence } from '../replicas.js';

export interface Participants {
  readonly primary: ReplicaStatus;
  /** The members that answer, the primary included. */
  readonly present: readonly string[];
  /** The members that the primary does not reach either. */
  readonly absent: readonly string[];
}

/** Errors: DAEMON_UNREACHABLE, CHANGE_REFUSED. */
export async function findParticipants(cluster: OpenCluster): Promise<Participants> {
  const rows = await fetchElected(cluster);
  refuseSilence(cluster, rows);
  const primary = primaryOf(rows);
  if (primary === null) throw new FalconError('CHANGE_REFUSED', 'no primary is reachable to commit it');
  const absent = rows.filter((row) => 'error' in row).map(({ node }) => node);
  const hidden = absent.filter((node) => memberIn(verdictOf(primary), node).standing !== 'unreachable');
  if (hidden.length > 0)
    throw new FalconError('CHANGE_REFUSED', `${listed(hidden)} cannot be checked from here`);
  return { primary, present: answered(rows).map(({ node }) => node), absent };
}

/**
 * Waits until `lacking` names no member, and returns the rows that showed it. `what`: the change, for messages.
 * Errors: CHANGE_INCOMPLETE.
 */
export async function untilApplied(
  cluster: OpenCluster,
  what: string,
  lacking: (rows: readonly StatusRow[]) => readonly string[],
  output: Output,
): Promise<readonly StatusRow[]> {
  const progress = new Progress(output);
  const start = monotonicMs();
  for (; ; await sleep(boundsOf(cluster).pollMs)) {
    const rows = await fetchAll(cluster);
    const nodes = lacking(rows);
    if (nodes.length === 0) return rows;
    const waitedMs = monotonicMs() - start;
    const failed = answered(rows).find(
      ({ node, machine }) => nodes.includes(node) && machine?.failure != null,
    );
    // A member repeats a failed step, so the failure may be that of an earlier attempt.
    if (failed !== undefined && waitedMs > bounds.transferFailingMs)
      throw new FalconError('CHANGE_INCOMPLETE', `${failed.node}: ${failed.machine?.failure}`);
    if (waitedMs > bounds.machineChangeMs)
      throw new FalconError('CHANGE_INCOMPLETE', `${what} has not reached ${listed(nodes)}`);
    progress.report(`waiting for ${what} to reach ${listed(nodes)}`);
  }
}
