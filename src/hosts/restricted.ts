/**
 * `falcon-host restricted`: the forced command of the ssh key that a fleet's hosts use among themselves. It serves what
 * Falcon asks for, runs nothing else, and accepts only configurations that keep to the host's allowed paths.
 */
import { existsSync, lstatSync, readdirSync } from 'node:fs';
import { join } from 'node:path';

import type { AdminMethod } from '../api/admin/admin-requests.js';
import { AllowedPaths, allowedPathsFile } from '../api/host/allowed-paths.js';
import {
  bootDirectory,
  loadConfig,
  mediaDirectory,
  nodePaths,
  openLastGood,
} from '../api/directory/cluster.js';
import { type ClusterConfig, parseConfig } from '../api/config/config.js';
import { isRecord } from '../api/schema.js';
import { withShape } from '../api/directory/vm-shape.js';
import { FalconError } from '../lib/errors.js';
import { readRecord } from '../lib/forced-file.js';
import { addressesOf } from '../paths/pairs.js';
import { nodeFile } from '../state/node-files.js';
import type { HostHandlers, HostParams } from './host-requests.js';
import { clusterHere, replicaHere } from './hosted.js';
import type { LaunchMethod } from './launch-requests.js';
import { hostedClusters } from './unit.js';

type Handlers = Omit<HostHandlers, LaunchMethod>;

/** The words before it make the client's login root. They are never run here. */
const served = /(?:^| )falcon-host (serve|(?:receive|receive-disks|console) [a-z0-9-]+)$/;

const setIdBits = 0o6000;

/** In a node's directory: the paths that the host's operator has approved, and the state from which a first start derives them. */
const approvals = (['checkedPaths', 'backupTargets', 'remembered'] as const).map((key) => nodeFile('', key));

/** The arguments of `falcon-host` in what the client asked sshd to run. Errors: HOST_RESTRICTED. */
export function requestedWords(command: string | undefined): string[] {
  const words = served.exec(command ?? '')?.[1];
  if (words === undefined)
    throw new FalconError('HOST_RESTRICTED', 'this key is for Falcon alone; use your own for other commands');
  return words.split(' ');
}

/**
 * Daemons limit changes that come through the log only if the file exists. It is read late, so that a mistake in it fails
 * no health check. Errors: HOST_RESTRICTED, CONFIG_UNREADABLE.
 */
function allowedPaths(): AllowedPaths {
  const allowed = AllowedPaths.read();
  if (allowed === null)
    throw new FalconError('HOST_RESTRICTED', `${allowedPathsFile} is missing; it may be empty`);
  return allowed;
}

/** Whether the admin request names a path of this host. Without a list, the daemon takes that for the operator's approval. */
function namesPath(method: string, params: unknown): boolean {
  const isOneOf = (...methods: readonly AdminMethod[]): boolean => methods.some((one) => one === method);
  if (isOneOf('reshape', 'hot-plug', 'backup-target')) return true;
  if (!isOneOf('fleet', 'fleet-order') || !isRecord(params)) return false;
  const { power, order } = params;
  return power !== undefined || (isRecord(order) && order['type'] === 'add-host');
}

export function restrictHandlers(handlers: Handlers): Handlers {
  const requireQemu = (qemu: string | null): void => {
    if (qemu !== null) allowedPaths().require({ field: 'vm.qemu', path: qemu });
  };
  return {
    ...handlers,
    ask: (params) => {
      // The agent runs any program as the guest's root, without a login.
      if (params.method === ('agent' satisfies AdminMethod))
        throw new FalconError('HOST_RESTRICTED', 'use your own key for falcon agent');
      if (namesPath(params.method, params.params)) allowedPaths();
      return handlers.ask(params);
    },
    'check-shape': (params) => {
      if (params.shape !== null) {
        const allowed = allowedPaths();
        const place = clusterHere(params.cluster, openLastGood);
        allowed.requireConfig({ ...place, config: withShape(place, params.shape) }, place.config);
      }
      return handlers['check-shape'](params);
    },
    configure: (params) => {
      const { config: before } = clusterHere(params.cluster, openLastGood);
      requireConfig(params.cluster, parseConfig(params.config), before);
      return handlers.configure(params);
    },
    'move-member': (params) => {
      // A new member of the manager would get the BMC passwords, and the manager never moves its own.
      if (clusterHere(params.cluster).config.fleet)
        throw new FalconError(
          'HOST_RESTRICTED',
          "use your own key to replace a member of the fleet's manager",
        );
      return handlers['move-member'](params);
    },
    facts: (params) => {
      requirePlanned(params);
      return handlers.facts(params);
    },
    'try-start': (params) => {
      requirePlanned(params);
      return handlers['try-start'](params);
    },
    'rdma-probe': (params) => {
      requirePlanned(params);
      return handlers['rdma-probe'](params);
    },
    'port-probe': (params) => {
      const { nodes } = requirePlanned(params) ?? clusterHere(params.cluster, openLastGood).config;
      if (!nodes.some((node) => addressesOf(node).includes(params.address) && node.port === params.port))
        throw new FalconError('HOST_RESTRICTED', "that is no member's port");
      return handlers['port-probe'](params);
    },
    'rehearse-disk-move': refuseDiskMove,
    'switch-disks': refuseDiskMove,
    'disk-session': () => {
      throw new FalconError('HOST_RESTRICTED', 'use your own key for falcon revert and falcon standby');
    },
    'change-secret': () => {
      throw new FalconError('HOST_RESTRICTED', 'use your own key to change the secret');
    },
    'selftest-open': () => {
      throw new FalconError('HOST_RESTRICTED', 'use your own key for falcon selftest');
    },
    cpu: (params) => {
      requireQemu(params.qemu);
      return handlers.cpu(params);
    },
    'cpu-offer': (params) => {
      requireQemu(params.qemu);
      return handlers['cpu-offer'](params);
    },
  };
}

function refuseDiskMove(): never {
  throw new FalconError('HOST_RESTRICTED', 'use your own key for falcon disk move');
}

/** A trial runs the QEMU that the configuration names, so it has the limits of one that is stored. null: none is planned. */
function requirePlanned({ cluster, planned }: HostParams<'facts'>): ClusterConfig | null {
  if (planned === undefined) return null;
  const config = parseConfig(planned);
  const isHere = existsSync(join(hostedClusters, cluster));
  requireConfig(cluster, config, isHere ? replicaHere(cluster, openLastGood).config : null);
  return config;
}

/** Of a cluster's directory that has been unpacked into `folder`. Errors: HOST_RESTRICTED, those of loadConfig. */
export function requireHarmless(folder: string, cluster: string): void {
  requirePlainFiles(folder);
  const config = loadConfig(folder);
  const folders = [mediaDirectory('.'), bootDirectory('.'), ...config.nodes.map(({ name }) => name)];
  const expected = ['falcon.json', 'secret', ...folders];
  // Such as the last valid configuration, which is used when falcon.json is not.
  const other = readdirSync(folder).find((name) => !expected.includes(name));
  if (other !== undefined) throw new FalconError('HOST_RESTRICTED', `${other} is no part of a new replica`);
  for (const { name } of config.nodes) requireNewNode(folder, name);
  requireConfig(cluster, config, null);
}

function requireNewNode(folder: string, node: string): void {
  const { directory, handover } = nodePaths(folder, node);
  const approval = approvals.find((name) => existsSync(join(directory, name)));
  if (approval !== undefined)
    throw new FalconError('HOST_RESTRICTED', `${node}/${approval} is no part of a new replica`);
  const record = readRecord(handover, isRecord);
  if (record !== null && record['step'] !== 'adopting')
    throw new FalconError('HOST_RESTRICTED', 'a record of falcon unprotect is no part of a new replica');
}

function requireConfig(cluster: string, config: ClusterConfig, before: ClusterConfig | null): void {
  // Under another name the replica would not run in its unit, which is its sandbox.
  if (config.cluster !== cluster)
    throw new FalconError('HOST_RESTRICTED', `the configuration is of ${config.cluster}, not of ${cluster}`);
  allowedPaths().requireConfig({ directory: join(hostedClusters, cluster), config }, before);
}

/** A link or a device node in the place of an image would give the guest any file of the host. */
export function requirePlainFiles(path: string): void {
  const status = lstatSync(path);
  if (status.isDirectory()) return readdirSync(path).forEach((name) => requirePlainFiles(join(path, name)));
  if (!status.isFile() || status.nlink > 1 || (status.mode & setIdBits) !== 0)
    throw new FalconError('HOST_RESTRICTED', `${path} is not a plain file`);
}
