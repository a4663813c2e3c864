/**
 * Decides which backups output relies on, and the fewest with which output may be released. Only a failure
 * reduces protection, never load: however long a checkpoint takes, output waits for it as long as the backup
 * that receives it is healthy.
 */
import type { NodeId } from '../consensus/types.js';

export type Availability =
  /** The backup can take a checkpoint now, and only the changes have to be sent. */
  | 'available'
  /**
   * The backup could take a checkpoint, but that would disturb other work: `falcon backup`, a verification or
   * a planned stop. A backup that has a fault counts as reserved too.
   */
  | 'reserved'
  /**
   * The backup is in its initial sync, or all of its disks are being compared. No client can wait so long.
   */
  | 'resyncing'
  /** The backup is unreachable, has no guest, or its checkpoints keep failing. */
  | 'failed';

export interface BackupFacts {
  /** The number of backups that full protection needs: f, of 2f+1 members. */
  readonly wanted: number;
  readonly whenUnprotected: 'serve' | 'hold';
  /** The committed in-sync set. */
  readonly inSync: readonly NodeId[];
  readonly backups: readonly { readonly node: NodeId; readonly availability: Availability }[];
}

export interface BackupPlan {
  /** Healthy backups that are busy, and get no checkpoints for output because enough others are available. */
  readonly spared: readonly NodeId[];
  /** The backups that have not failed. Output waits for a checkpoint that is being sent to one of them. */
  readonly healthy: readonly NodeId[];
  /** Output is never released with fewer in-sync backups than this. */
  readonly least: number;
}

export function planBackups({ wanted, whenUnprotected, inSync, backups }: BackupFacts): BackupPlan {
  const nodesThatAre = (...kinds: Availability[]): NodeId[] =>
    backups.filter(({ availability }) => kinds.includes(availability)).map(({ node }) => node);
  const healthy = nodesThatAre('available', 'reserved', 'resyncing');
  const survivors = healthy.filter((node) => inSync.includes(node));
  const least = Math.min(wanted, survivors.length, nodesThatAre('available', 'reserved').length);
  return {
    spared: nodesThatAre('available').length >= wanted ? nodesThatAre('reserved', 'resyncing') : [],
    healthy,
    least: whenUnprotected === 'hold' ? Math.max(1, least) : least,
  };
}
