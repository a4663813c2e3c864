/** A cluster as a command sees it: its configuration, and for each replica the machine that it lives on. */
import { join } from 'node:path';

import type { CallOptions } from '../api/admin/client.js';
import {
  type ClusterPlace,
  keepLastGood,
  lastGoodConfig,
  nodeNamed,
  openLastGood,
  openPlace,
} from '../api/directory/cluster.js';
import { newlyIgnored } from '../api/config/ignored-settings.js';
import type { ClusterConfig, NodeConfig } from '../api/config/config.js';
import type { ReplicaStatus } from '../api/admin/status.js';
import { boundsOf } from '../api/config/timeouts.js';
import { formats, stepBetween } from '../lib/formats.js';
import { FalconError } from '../lib/errors.js';
import type { ExaminedHost, Host } from './host.js';
import { hasOwnPart } from './hosted.js';
import { LocalHost } from './local-host.js';
import { RemoteHost } from './remote-host.js';
import { currentCommand, sayOnStderr as say, sessionOf, sessionWith } from './sessions.js';
import { hostedClusters } from './unit.js';

export interface OpenCluster extends ClusterPlace {
  /** Errors: USAGE if there is no such node. */
  readonly host: (node: string) => Host;
}

/** Errors: those of openPlace. */
export function openCluster(directory: string): OpenCluster {
  return withHosts(openPlace(directory));
}

/** For observing and stopping, which must survive a typo in falcon.json. Errors: those of openLastGood. */
export function openDespiteTypo(directory: string): OpenCluster {
  const place = openLastGood(directory);
  const before = lastGoodConfig(place.directory);
  // An edit that `reload` refuses must not come to count as the stored configuration.
  const isRefused = before !== null && newlyIgnored(place.config, before).length > 0;
  if (place.configError === undefined && !isRefused) keepLastGood(place);
  return withHosts(place);
}

/** `deniedMs`: as in HostSession. */
export function withHosts(place: ClusterPlace, deniedMs = 0): OpenCluster {
  const [local, served] = [new Map<string, Host | null>(), new Map<string, Host>()];
  const servedHost = (node: NodeConfig): Host => {
    const session = Object.assign(sessionOf(place, node), { deniedMs });
    return new RemoteHost(session, place.config.cluster, node.name, boundsOf(place));
  };
  return {
    ...place,
    host(name) {
      const node = nodeNamed(place.config, name);
      // Under the lock, this machine too is reached through the session that holds its part.
      const direct = currentCommand()?.lock
        ? null
        : local.getOrInsertComputed(name, () => localHost(place, node));
      return direct ?? served.getOrInsertComputed(name, () => servedHost(node));
    },
  };
}

/** A host's replica runs from its own part of the cluster, whichever copy a command is given. null: it is on another machine. */
function localHost(place: ClusterPlace, node: NodeConfig): Host | null {
  if (node.ssh === null) return new LocalHost(place, node, say);
  if (!hasOwnPart(place.config, node)) return null;
  return new LocalHost(openLastGood(join(hostedClusters, place.config.cluster)), node, say);
}

/**
 * The host of a node that is still to be made. Its address may be wrong, so only `ssh` determines where it
 * is.
 */
export function plannedHost(place: ClusterPlace, node: NodeConfig): ExaminedHost {
  if (node.ssh === null) return new LocalHost(place, node, say);
  return new RemoteHost(
    sessionWith(node.ssh),
    place.config.cluster,
    node.name,
    boundsOf(place),
    place.config,
  );
}

/** Whether the replicas live on machines of their own. */
export function hasMachines({ config }: ClusterPlace): boolean {
  return config.nodes.some(({ ssh }) => ssh !== null);
}

/** `config`, in the directory that the replicas have on their hosts. */
export function onReplicas(cluster: OpenCluster, config: ClusterConfig): ClusterPlace {
  return {
    directory: hasMachines(cluster) ? join(hostedClusters, config.cluster) : cluster.directory,
    config,
  };
}

export async function statusOf(
  cluster: OpenCluster,
  node: string,
  options: CallOptions = {},
): Promise<ReplicaStatus> {
  const status = await cluster.host(node).ask('status', {}, options);
  // The reply is not validated, and the first release has no `formats`.
  if (((status as Partial<ReplicaStatus>).formats?.protocol.newest ?? 0) < formats.protocol.oldest)
    throw new FalconError('VERSION_MISMATCH', `${node} runs ${status.version}; ${stepBetween}`, { node });
  return status;
}
