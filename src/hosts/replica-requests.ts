/** The requests of `falcon-host serve` that are about one replica. */
import { existsSync, realpathSync } from 'node:fs';
import { join } from 'node:path';

import { adminRequests, type AdminInput, type AdminMethod } from '../api/admin/admin-requests.js';
import { parseConfig } from '../api/config/config.js';
import { nodeNamed, openLastGood } from '../api/directory/cluster.js';
import type { Say } from '../api/host/lifecycle.js';
import { bounds } from '../lib/bounds.js';
import { FalconError } from '../lib/errors.js';
import type { HostHandlers, HostParams } from './host-requests.js';
import type { ExaminedHost } from './host.js';
import { clusterHere, replicaHere } from './hosted.js';
import { LocalHost } from './local-host.js';
import { hostedClusters } from './unit.js';

/** How a session finds the replicas that its requests name. Each request reads their configuration again. */
export interface Replicas {
  /** With symbolic links resolved. It need not exist. */
  directoryOf(cluster: string): string;
  /** `isStarted`: the host must have the member's address. */
  hostOf(replica: HostParams<'fate'>, isStarted?: boolean): LocalHost;
  readonly say: Say;
}

const say: Say = (line) => void process.stderr.write(`${line}\n`);

/** Those of /var/lib/falcon. */
export const hostedReplicas: Replicas = {
  directoryOf(cluster) {
    const directory = join(hostedClusters, cluster);
    return existsSync(directory) ? realpathSync(directory) : directory;
  },
  hostOf: (replica, isStarted) => hostIn(replica, isStarted === true ? clusterHere : replicaHere),
  say,
};

/** Those of one cluster's directory, for a command on this machine. */
export function replicasIn(given: string): Replicas {
  const directory = realpathSync(given);
  return {
    directoryOf: () => directory,
    hostOf({ node }) {
      const place = openLastGood(directory);
      return new LocalHost(place, nodeNamed(place.config, node), say);
    },
    say,
  };
}

/** The requests about one replica. */
export function replicaHandlers(replicas: Replicas): Pick<HostHandlers, ReplicaMethod> {
  const host = (replica: HostParams<'fate'>): LocalHost => replicas.hostOf(replica);
  const examined = (params: HostParams<'facts'>): ExaminedHost => examinedIn(replicas, params);
  return {
    ask: ({ method, params, timeoutMs = bounds.adminRequestMs, ...replica }) => {
      if (!Object.hasOwn(adminRequests, method)) throw new FalconError('METHOD_UNKNOWN', method);
      // The daemon checks the parameters.
      return host(replica).ask(method as AdminMethod, params as AdminInput<AdminMethod>, { timeoutMs });
    },
    fate: (params) => host(params).fate(),
    journal: (params) => host(params).journal(),
    start: (params) => replicas.hostOf(params, true).start(),
    restart: (params) => replicas.hostOf(params, true).restart(params.condition),
    stop: (params) => host(params).stop(params.condition),
    config: (params) => host(params).config(),
    configure: ({ config, expected, ...replica }) =>
      host(replica).configure(
        parseConfig(config),
        expected === undefined ? undefined : parseConfig(expected),
      ),
    'clear-backup': (params) => host(params).clearArchive(),
    disks: (params) => host(params).disks(),
    targets: (params) => host(params).targets(),
    destroy: (params) => host(params).destroy(params.step),
    'check-shape': (params) => host(params).checkShape(params.shape),
    'rehearse-disk-move': (params) => host(params).rehearseDiskMove(params),
    'switch-disks': (params) => host(params).switchDisks(params, params.judgedAfter),
    'rdma-probe': (params) => examined(params).probeRdma(params),
    'port-probe': (params) => examined(params).probePort(params),
    secrets: (params) => host(params).secrets(),
    'change-secret': (params) => host(params).changeSecret(params.step, Buffer.from(params.secret, 'hex')),
    facts: (params) => examined(params).facts(),
    'try-start': (params) => examined(params).tryStart(params),
    installed: (params) => host(params).installed(),
  };
}

export type ReplicaMethod =
  | 'ask'
  | 'fate'
  | 'journal'
  | 'start'
  | 'restart'
  | 'stop'
  | 'config'
  | 'configure'
  | 'clear-backup'
  | 'disks'
  | 'targets'
  | 'destroy'
  | 'check-shape'
  | 'rehearse-disk-move'
  | 'switch-disks'
  | 'rdma-probe'
  | 'port-probe'
  | 'secrets'
  | 'change-secret'
  | 'facts'
  | 'try-start'
  | 'installed';

function hostIn({ cluster, node: name }: HostParams<'fate'>, find = replicaHere): LocalHost {
  const place = find(cluster, openLastGood);
  const node = nodeNamed(place.config, name);
  if (node !== place.node)
    throw new FalconError('HOST_WRONG', `this is the machine of ${place.node.name}, not of ${node.name}`);
  return new LocalHost(place, node, say);
}

/** The host need not have a part of the cluster that is planned. */
function examinedIn(replicas: Replicas, params: HostParams<'facts'>): ExaminedHost {
  if (params.planned === undefined) return replicas.hostOf(params);
  const config = parseConfig(params.planned);
  if (config.cluster !== params.cluster)
    throw new FalconError('REQUEST_INVALID', `the configuration is of ${config.cluster}`);
  const directory = replicas.directoryOf(params.cluster);
  if (existsSync(directory)) return replicas.hostOf(params).planning(config);
  return new LocalHost({ directory, config }, nodeNamed(config, params.node), () => undefined);
}
