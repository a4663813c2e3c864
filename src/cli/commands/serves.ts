import { hostname } from 'node:os';

import { nodeNamed } from '../../api/directory/cluster.js';
import type { ClusterConfig } from '../../api/config/config.js';
import { isRunning, verdictOf } from '../../api/admin/protection.js';
import { isHere } from '../../hosts/launch.js';
import { openCluster, type OpenCluster, statusOf } from '../../hosts/open-cluster.js';
import { asFalconError, exitCodes, FalconError } from '../../lib/errors.js';
import { endStaleGuest } from '../../operations/lifecycle/leaving.js';
import type { Command } from '../command.js';

export const serves: Command = {
  name: 'serves',
  summary: 'print whether one replica serves clients, for scripts',
  about:
    'Queries one replica and prints one word: `serves`; `waits` for a backup, whether in sync or not;\n' +
    '`frozen` if its guest was frozen after a fault. A primary prints `stopped` while the VM is powered off,\n' +
    'and `held` while its guest runs but no output reaches clients, as with output.whenUnprotected hold.',
  options: {
    node: { type: 'string', value: 'NODE', help: 'the replica [that of this host]' },
    probe: { type: 'boolean', help: "print the replica's name first, and `down` if its daemon does not run" },
    tidy: {
      type: 'boolean',
      help: 'end a guest that has outlived its daemon, if another member has taken over',
    },
  },
  async run(directory, options, output) {
    const cluster = openCluster(directory);
    const { config } = cluster;
    const probes = options.flag('probe');
    const name = options.value('node') ?? (probes ? ownNode(config) : config.nodes.find(isHere)?.name);
    if (name === undefined) throw new FalconError('HOST_WRONG', 'this host has no replica of the cluster');
    nodeNamed(config, name);
    if (options.flag('tidy')) await endStaleGuest(cluster, name);
    output.out(probes ? `${name} ${await probe(cluster, name)}` : await stateOf(cluster, name));
    return exitCodes.ok;
  },
};

/** By address, or else by host name. It never guesses among several local replicas. */
function ownNode({ nodes }: ClusterConfig): string | undefined {
  const [only, ...others] = nodes.filter(isHere);
  if (only !== undefined && others.length === 0) return only.name;
  const [short] = hostname().toLowerCase().split('.');
  return nodes.find(({ name }) => name === short)?.name;
}

async function stateOf(cluster: OpenCluster, name: string): Promise<string> {
  const status = await statusOf(cluster, name);
  const verdict = verdictOf(status);
  if (verdict.serving) return 'serves';
  if (verdict.outage === 'stopped') return 'stopped';
  if (isRunning(verdict)) return 'held';
  return status.guest.state === 'frozen' ? 'frozen' : 'waits';
}

/** A daemon that runs and does not respond may still serve, so that remains an error. */
async function probe(cluster: OpenCluster, name: string): Promise<string> {
  try {
    return await stateOf(cluster, name);
  } catch (error) {
    if (asFalconError(error).code !== 'DAEMON_UNREACHABLE' || (await cluster.host(name).fate()).running)
      throw error;
    return 'down';
  }
}
