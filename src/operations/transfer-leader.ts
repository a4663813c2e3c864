/** Planned change of the primary. */
import { nodeNamed } from '../api/cluster.js';
import { boundsOf } from '../api/timeouts.js';
import type { OpenCluster } from '../hosts/open-cluster.js';
import { FalconError } from '../lib/errors.js';
import { fetchElected, primaryOf, refuseSilence } from './replicas.js';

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
  const from = primary ?? (await findPrimary(place));
  if (from === to) return { from, transferred: false };
  await place.host(from).ask('transfer-leader', { to }, { timeoutMs: boundsOf(place).adminTransferMs });
  return { from, transferred: true };
}

async function findPrimary(place: OpenCluster): Promise<string> {
  const rows = await fetchElected(place);
  refuseSilence(place, rows);
  const primary = primaryOf(rows);
  if (primary === null) throw new FalconError('TRANSFER_REFUSED', 'there is no primary now');
  return primary.node;
}
