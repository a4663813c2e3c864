/** Making the members agree that another host has taken one member's place. */
import type { NewPlace } from '../../api/directory/cluster.js';
import type { ReplicaStatus } from '../../api/admin/status.js';
import { boundsOf } from '../../api/config/timeouts.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { asFalconError, messageOf } from '../../lib/errors.js';
import type { Output } from '../output.js';

export interface Replacement extends NewPlace {
  readonly node: string;
}

export interface Survivors {
  readonly primary: ReplicaStatus;
  /** Those that answer, without the member that is replaced. */
  readonly backups: readonly ReplicaStatus[];
}

/** The primary judges whether the old host is gone. Errors: MEMBER_REFUSED, those of the request. */
export async function commitReplacement(
  place: OpenCluster,
  primary: ReplicaStatus,
  member: Replacement,
): Promise<void> {
  const ask = (): Promise<unknown> =>
    place.host(primary.node).ask('member', member, { timeoutMs: boundsOf(place).adminTransferMs });
  try {
    await ask();
  } catch (error) {
    // The answer may be lost, and only an answer proves that a majority has it.
    const { code } = asFalconError(error);
    if (code !== 'HOST_UNREACHABLE' && code !== 'DAEMON_TIMEOUT') throw error;
    await ask();
  }
}

/** Must precede the start of the new host. */
export async function tellBackups(
  place: OpenCluster,
  backups: readonly ReplicaStatus[],
  member: Replacement,
  output: Output,
): Promise<void> {
  for (const backup of backups) {
    try {
      await place.host(backup.node).ask('member', member, { timeoutMs: boundsOf(place).adminTransferMs });
    } catch (error) {
      output.say(`${backup.node} will learn of the replacement from the log: ${messageOf(error)}`);
    }
  }
}
