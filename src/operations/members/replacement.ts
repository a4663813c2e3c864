/** Making the members agree that another host has taken one member's place. */
import { nodeNamed } from '../../api/directory/cluster.js';
import type { NewPlace } from '../../api/directory/cluster.js';
import { isLegacy } from '../../api/admin/protection.js';
import type { ReplicaStatus } from '../../api/admin/status.js';
import { boundsOf } from '../../api/config/timeouts.js';
import { statusOf } from '../../hosts/open-cluster.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { asFalconError, FalconError, messageOf } from '../../lib/errors.js';
import { waitUntil } from '../../lib/time.js';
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
  survivors: Survivors,
  member: Replacement,
): Promise<void> {
  const { primary, backups } = survivors;
  if (isLegacy(primary)) return tellLegacyPrimary(place, survivors, member);
  const alsoTells = backups.filter(isLegacy).map(({ node }) => node);
  const ask = (): Promise<unknown> =>
    place
      .host(primary.node)
      .ask('member', { ...member, alsoTells }, { timeoutMs: boundsOf(place).adminTransferMs });
  try {
    await ask();
  } catch (error) {
    // The answer may be lost, and only an answer proves that a majority has it.
    const { code } = asFalconError(error);
    if (code !== 'HOST_UNREACHABLE' && code !== 'DAEMON_TIMEOUT') throw error;
    await ask();
  }
}

/** Must precede the start of the new host. Errors: those of a backup that cannot learn it from the log. */
export async function tellBackups(
  place: OpenCluster,
  { primary, backups }: Survivors,
  member: Replacement,
  output: Output,
): Promise<void> {
  for (const backup of backups) {
    try {
      await place.host(backup.node).ask('member', member, { timeoutMs: boundsOf(place).adminTransferMs });
    } catch (error) {
      if (isLegacy(primary) || isLegacy(backup)) throw error;
      output.say(`${backup.node} will learn of the replacement from the log: ${messageOf(error)}`);
    }
  }
}

/** Such a primary neither asks for a majority nor waits for a dead host's connection to time out. */
async function tellLegacyPrimary(
  place: OpenCluster,
  { primary, backups }: Survivors,
  member: Replacement,
): Promise<void> {
  if (2 * (backups.length + 1) <= place.config.nodes.length)
    throw new FalconError('MEMBER_REFUSED', 'a majority of the members must be reachable from here');
  const disconnected = async (): Promise<boolean> => {
    const { peers } = await statusOf(place, primary.node);
    return !peers.some(({ name, connected }) => name === member.node && connected);
  };
  await waitUntil(disconnected, {
    timeoutMs: boundsOf(place).adminTransferMs,
    everyMs: boundsOf(place).pollMs,
  });
  const host = place.host(primary.node);
  try {
    await host.ask('member', member);
  } catch (error) {
    // The answer may be lost.
    const known = await host.config().catch(() => null);
    if (known === null || nodeNamed(known, member.node).incarnation !== member.incarnation) throw error;
  }
}
