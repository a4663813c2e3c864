/** A cluster as a command sees it: its configuration, and for each replica the machine that it lives on. */
import { existsSync } from 'node:fs';
import { join } from 'node:path';

import type { CallOptions } from '../api/admin/client.js';
import {
  keepLastGood,
  lastGoodConfig,
  nodeNamed,
  openLastGood,
  openPlace,
} from '../api/directory/cluster.js';
import { newlyIgnored } from '../api/config/ignored-settings.js';
import type { ClusterPlace } from '../api/directory/cluster.js';
import type { ClusterConfig, NodeConfig } from '../api/config/config.js';
import type { ReplicaStatus } from '../api/admin/status.js';
import { boundsOf } from '../api/config/timeouts.js';
import { FalconError } from '../lib/errors.js';
import { escapeControls } from '../lib/one-line.js';
import type { ExaminedHost, Host } from './host.js';
import { isHere } from './launch.js';
import { LocalHost } from './local-host.js';
import { RemoteHost } from './remote-host.js';
import { sessionWith, SshSession } from './ssh.js';
import { hostedClusters } from './unit.js';

export interface OpenCluster extends ClusterPlace {
  /** Errors: USAGE if there is no such node. */
  readonly host: (node: string) => Host;
}

const say = (line: string): void => void process.stderr.write(`${escapeControls(line)}\n`);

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

/** `deniedMs`: as in SshSession. */
export function withHosts(place: ClusterPlace, deniedMs = 0): OpenCluster {
  const hosts = new Map<string, Host>();
  return {
    ...place,
    host(name) {
      const node = nodeNamed(place.config, name);
      const known = hosts.get(name);
      if (known !== undefined) return known;
      const { ssh } = node;
      const own = ssh === null ? place : ownPart(place, node);
      const host =
        own === null
          ? new RemoteHost(
              Object.assign(sessionOf(node), { deniedMs }),
              place.config.cluster,
              name,
              boundsOf(place),
            )
          : new LocalHost(own, node, say);
      hosts.set(name, host);
      return host;
    },
  };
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

/** Only a node with an address of this machine can be this machine, and that test is the cheaper one. */
function sessionOf(node: NodeConfig): SshSession {
  return isHere(node) ? sessionWith(node.ssh ?? '') : new SshSession(node.ssh ?? '');
}

/**
 * What this machine has of the cluster, if it is the node's: its replica runs from there, and from no copy that a command may be
 * given. null: the machine is another one, or has none.
 */
function ownPart({ config }: ClusterPlace, node: NodeConfig): ClusterPlace | null {
  const directory = join(hostedClusters, config.cluster);
  return isHere(node) && existsSync(join(directory, 'falcon.json')) ? openLastGood(directory) : null;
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
  // The reply is not validated. An older daemon omits some fields.
  const status = await cluster.host(node).ask('status', {}, options);
  const { version, formats } = status as Partial<ReplicaStatus>;
  if (version !== undefined && formats === undefined)
    throw new FalconError(
      'VERSION_MISMATCH',
      `${node} runs a release that is too old for this command or for a rolling upgrade; run falcon down, then falcon up`,
      { node },
    );
  return { ...status, bootWait: (status as Partial<ReplicaStatus>).bootWait ?? null };
}
