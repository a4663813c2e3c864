/** Reserving a backup: the primary moves protection to other members, and sends this one no checkpoints. */
import type { ReplicaStatus } from '../api/admin/status.js';
import type { OpenCluster } from '../hosts/open-cluster.js';
import { bounds } from '../lib/bounds.js';

const renewalsPerTerm = 5;

/** Lasts bounds.backupKeepMs. A failure is not reported: callers go by the verdict, which shows whether it took effect. */
export async function reserve(place: OpenCluster, backup: ReplicaStatus): Promise<void> {
  await place
    .host(backup.node)
    .ask('reserve')
    .catch(() => undefined);
}

/** Renews the reservation until `work` ends. */
export async function whileReserved<T>(
  place: OpenCluster,
  backup: ReplicaStatus,
  work: () => Promise<T>,
): Promise<T> {
  await reserve(place, backup);
  using _timer = setInterval(() => void reserve(place, backup), bounds.backupKeepMs / renewalsPerTerm);
  return await work();
}
