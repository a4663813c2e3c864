/** Keeps a site that a promoted standby has replaced from starting beside it. */
import { setTimeout } from 'node:timers/promises';

import { hasRunningGuest } from '../../api/admin/protection.js';
import type { BackupManifest } from '../../api/archive/manifest.js';
import { parseTarget } from '../../api/archive/target.js';
import { isHere } from '../../hosts/launch.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { bounds } from '../../lib/bounds.js';
import { FalconError } from '../../lib/errors.js';
import { openPoint } from '../archive/point-link.js';
import { Work } from '../archive/work.js';
import { answered, fetchAll } from '../replicas.js';
import { originOf } from './twins.js';

/**
 * Before a stopped cluster starts. If another cluster has continued its repository, that one has replaced it. A repository
 * that does not respond soon keeps no VM from starting. Errors: TWIN_RUNNING.
 */
export async function refuseReplaced(place: OpenCluster): Promise<void> {
  const { directory, config } = place;
  const late = setTimeout(bounds.replacedCheckMs, null, { ref: false });
  const newest = await Promise.race([newestManifest(place).catch(() => null), late]);
  if (newest === null || newest.cluster === config.cluster) return;
  // Its predecessor's points are the newest until it has made one itself.
  const origin = originOf(directory);
  if (newest.cluster === origin?.from && newest.createdAt <= (origin.promotedAt ?? newest.createdAt)) return;
  if (answered(await fetchAll(place)).some(hasRunningGuest)) return;
  throw new FalconError(
    'TWIN_RUNNING',
    `${newest.cluster} has continued its repository, last at ${newest.createdAt}; fail back with falcon standby, or pass --allow-twin`,
  );
}

/** In the repository of the schedule that the first host to respond has stored; null: it has none. */
async function newestManifest({ config, host }: OpenCluster): Promise<BackupManifest | null> {
  const servers = config.nodes.filter(({ vm }) => vm);
  const { node, schedule } = await Promise.any(
    servers.map(async (node) => ({ node, schedule: (await host(node.name).targets()).schedule?.schedule })),
  );
  if (schedule == null) return null;
  const repository = { target: parseTarget(schedule.target), host: isHere(node) ? null : node.ssh };
  const point = await openPoint(repository, undefined, {
    work: new Work(() => undefined),
    warn: () => undefined,
  });
  point.close();
  return point.manifest;
}
