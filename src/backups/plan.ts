/**
 * Which backups output relies on, and how few it may make do with. Only a failure costs protection: however long a
 * checkpoint takes under load, output waits for it while the member that receives it is healthy.
 */
import type { NodeId } from '../consensus/types.js';

export type Availability =
  /** It takes a checkpoint at the cost of what has changed. */
  | 'available'
  /** It could, at the expense of other work: a backup, a verification, a planned stop. Or it is not ready to serve. */
  | 'reserved'
  /** Its whole disks are being compared, which no client can wait for. */
  | 'resyncing'
  /** It is silent, has no guest, or its checkpoints keep failing. */
  | 'failed';

export interface BackupFacts {
  /** f, of 2f+1 members. */
  readonly wanted: number;
  readonly whenUnprotected: 'serve' | 'hold';
  /** The committed in-sync set. */
  readonly inSync: readonly NodeId[];
  readonly backups: readonly { readonly node: NodeId; readonly availability: Availability }[];
}

export interface BackupPlan {
  /** Healthy, and left alone because enough others can stand in. */
  readonly spared: readonly NodeId[];
  /** A checkpoint that is on its way to one of these is worth waiting for. */
  readonly healthy: readonly NodeId[];
  /** Output never leaves with fewer in-sync backups. */
  readonly least: number;
}

export function planBackups({ wanted, whenUnprotected, inSync, backups }: BackupFacts): BackupPlan {
  const those = (...kinds: Availability[]): NodeId[] =>
    backups.filter(({ availability }) => kinds.includes(availability)).map(({ node }) => node);
  const healthy = those('available', 'reserved', 'resyncing');
  const survivors = healthy.filter((node) => inSync.includes(node));
  const least = Math.min(wanted, survivors.length, those('available', 'reserved').length);
  return {
    spared: those('available').length >= wanted ? those('reserved', 'resyncing') : [],
    healthy,
    least: whenUnprotected === 'hold' ? Math.max(1, least) : least,
  };
}
