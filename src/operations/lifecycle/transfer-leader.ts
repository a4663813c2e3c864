/** Planned change of the primary. */
import { nodeNamed } from '../../api/directory/cluster.js';
import { boundsOf } from '../../api/config/timeouts.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { Progress } from '../../lib/progress.js';
import type { ProgressOutput } from '../../lib/step-status.js';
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
  const request = place
    .host(from)
    .ask('transfer-leader', { to }, { timeoutMs: boundsOf(place).adminTransferMs });
  await new Progress(output).during(`waiting for ${to ?? 'a backup'} to be in sync and take over`, request);
  return { from, transferred: true };
}
