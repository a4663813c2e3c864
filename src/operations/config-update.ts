/** Changes a stored configuration. A replica's is changed by its host, which refuses if it has changed since it was read. */
import { realpathSync } from 'node:fs';
import { join } from 'node:path';

import type { ClusterConfig, NodeConfig } from '../api/config/config.js';
import { writeConfig } from '../api/directory/cluster.js';
import type { Host } from '../hosts/host.js';
import { hasOwnPart } from '../hosts/hosted.js';
import { openCluster, type OpenCluster } from '../hosts/open-cluster.js';
import { hostedClusters } from '../hosts/unit.js';
import { confirmLock } from '../hosts/vm-lock.js';

export type ConfigChange = (config: ClusterConfig) => ClusterConfig;

/** Errors: those of Host.configure. */
export async function updateHostConfig(host: Host, change: ConfigChange): Promise<void> {
  const config = await host.config();
  const changed = change(config);
  if (changed !== config) await host.configure(changed, config);
}

/** A replica whose configuration is the one in the cluster's directory. */
export function replicaUsing({ directory, config }: OpenCluster): NodeConfig | undefined {
  return config.nodes.find(
    (node) =>
      node.ssh === null ||
      (hasOwnPart(config, node) && directory === realpathSync(join(hostedClusters, config.cluster))),
  );
}

/** In the directory that the command was given. Returns the cluster as it is then. Errors: LOCK_LOST, those of Host.configure. */
export async function updateOwnConfig(directory: string, change: ConfigChange): Promise<OpenCluster> {
  const cluster = openCluster(directory);
  const replica = replicaUsing(cluster);
  if (replica !== undefined) await updateHostConfig(cluster.host(replica.name), change);
  else {
    await confirmLock();
    writeConfig(directory, change(openCluster(directory).config));
  }
  return openCluster(directory);
}
