/** The clusters that this machine has a part of. */
import { existsSync } from 'node:fs';
import { join } from 'node:path';

import { type ClusterPlace, nodePaths, openPlace } from '../api/directory/cluster.js';
import type { ClusterConfig, NodeConfig } from '../api/config/config.js';
import { clusterName } from '../api/fields.js';
import { parse } from '../api/schema.js';
import { FalconError } from '../lib/errors.js';
import { isHere } from './launch.js';
import { hostedClusters } from './unit.js';

/** Errors: CONFIG_INVALID if it is no name of a cluster. */
export function clusterIn(value: unknown): string {
  return parse(clusterName, value, 'cluster');
}

/** Errors: NOT_INITIALISED, HOST_WRONG if it is here and this machine is none of its hosts. */
export function clusterHere(cluster: string, open = openPlace): ClusterPlace & { readonly node: NodeConfig } {
  const place = open(join(hostedClusters, cluster));
  const node = place.config.nodes.find((one) => one.ssh !== null && isHere(one));
  if (node === undefined)
    throw new FalconError('HOST_WRONG', `${cluster} has no node with an address of this machine`);
  return { ...place, node };
}

/** As `clusterHere`, also if the host has lost the member's address: it is the member whose log it has. */
export function replicaHere(cluster: string, open = openPlace): ReturnType<typeof clusterHere> {
  const place = open(join(hostedClusters, cluster));
  const [node, ...others] = place.config.nodes.filter(({ name }) =>
    existsSync(nodePaths(place.directory, name).wal),
  );
  return node?.ssh != null && others.length === 0 ? { ...place, node } : clusterHere(cluster, open);
}

/** Whether this machine is the node's host, and has its part of the cluster. */
export function hasOwnPart({ cluster }: ClusterConfig, node: NodeConfig): boolean {
  return isHere(node) && existsSync(join(hostedClusters, cluster, 'falcon.json'));
}
