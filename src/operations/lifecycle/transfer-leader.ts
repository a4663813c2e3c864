/** Planned change of the primary. */
import { nodeNamed } from '../../api/cluster.js';
import { boundsOf } from '../../api/timeouts.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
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
): Promise<Transfer> {
  if (to !== null) nodeNamed(place.config, to);
  const from = primary ?? (await requirePrimary(place, 'TRANSFER_REFUSED', 'there is no primary now')).node;
  if (from === to) return { from, transferred: false };
  await place.host(from).ask('transfer-leader', { to }, { timeoutMs: boundsOf(place).adminTransferMs });
  return { from, transferred: true };
}
