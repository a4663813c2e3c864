/** Planned change of the primary. */
import { isLegacy, verdictOf } from '../../api/admin/protection.js';
import type { ReplicaStatus } from '../../api/admin/status.js';
import { nodeNamed } from '../../api/directory/cluster.js';
import { boundsOf } from '../../api/config/timeouts.js';
import { statusOf } from '../../hosts/open-cluster.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { Progress } from '../../import/progress.js';
import { asFalconError } from '../../lib/errors.js';
import type { ProgressOutput } from '../../lib/step-status.js';
import { monotonicMs, sleep } from '../../lib/time.js';
import { requirePrimary } from '../replicas.js';

export interface Transfer {
  /** The primary at the start. */
  readonly from: string;
  /** false: it is the target itself. */
  readonly transferred: boolean;
}

/**
 * `to` null lets the primary choose. `primary`: the replica to ask, if the caller knows it.
 * Errors: USAGE, DAEMON_UNREACHABLE, TRANSFER_REFUSED, TRANSFER_ABANDONED.
 */
export async function transferLeadership(
  place: OpenCluster,
  to: string | null,
  primary: string | null = null,
  output: ProgressOutput = { say: () => undefined },
): Promise<Transfer> {
  if (to !== null) nodeNamed(place.config, to);
  const from = primary ?? (await requirePrimary(place, 'TRANSFER_REFUSED', 'there is no primary now')).node;
  if (from === to) return { from, transferred: false };
  const request = askToTransfer(place, from, to);
  await new Progress(output).during(`waiting for ${to ?? 'a backup'} to be in sync and take over`, request);
  return { from, transferred: true };
}

async function askToTransfer(place: OpenCluster, from: string, to: string | null): Promise<void> {
  const { adminSlowMs, adminTransferMs, pollMs } = boundsOf(place);
  for (const until = monotonicMs() + adminSlowMs; ; await sleep(pollMs)) {
    try {
      await place.host(from).ask('transfer-leader', { to }, { timeoutMs: adminTransferMs });
      return;
    } catch (error) {
      if (asFalconError(error).code !== 'TRANSFER_REFUSED' || monotonicMs() >= until) throw error;
      if (!(await statusOf(place, from).then(refusesBriefly, () => false))) throw error;
    }
  }
}

/** A primary of protocol 10 refuses while its backup loads a checkpoint. Later ones wait for the backup. */
function refusesBriefly(primary: ReplicaStatus): boolean {
  return isLegacy(primary) && verdictOf(primary).outage !== 'stopped';
}
