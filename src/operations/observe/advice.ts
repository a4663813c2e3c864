/** What an operator should do about a state, and the means to word it for the machine on which the command runs. */
import { join } from 'node:path';

import type { StatusRow } from '../../api/admin/status.js';
import type { ClusterPlace } from '../../api/directory/cluster.js';
import { hasMachines } from '../../hosts/open-cluster.js';
import { hostedClusters } from '../../hosts/unit.js';
import { falconCommand } from '../../lib/shell.js';

export interface Advice {
  /** What a person has to do, in sentences without the last full stop. It precedes the command. */
  readonly action?: string;
  /** A shell command that works on this machine, and discards no state that the VM could continue from. */
  readonly command?: string;
}

/** A cluster, and what each of its replicas has answered. */
export interface Sighting extends ClusterPlace {
  readonly rows: readonly StatusRow[];
}

export function run({ directory }: ClusterPlace, verb: string, ...options: string[]): Advice {
  return { command: falconCommand(verb, directory, ...options) };
}

/** For a state that ends without an operator. */
export function watch(place: ClusterPlace): Advice {
  return run(place, 'status', '--watch');
}

/** `falcon doctor` names the connections that fail, but tries only those between separate hosts. */
export function checkNetwork(place: ClusterPlace, action: string): Advice {
  return { action, ...(hasMachines(place) && run(place, 'doctor')) };
}

/** The cluster's directory as the members' hosts have it. */
export function directoryOnHosts(place: ClusterPlace): string {
  return hasMachines(place) ? join(hostedClusters, place.config.cluster) : place.directory;
}

/** A command that needs the host of `node`. If ssh from here does not reach that, the operator is sent there. */
export function runWith(sighting: Sighting, node: string, verb: string, ...options: string[]): Advice {
  const row = sighting.rows.find((one) => one.node === node);
  if (row === undefined || !('error' in row) || row.error.code !== 'HOST_UNREACHABLE')
    return run(sighting, verb, ...options);
  return { action: `On ${node}, run: ${falconCommand(verb, directoryOnHosts(sighting), ...options)}` };
}

/** All of these, in their order; null: there is none. */
export function combined(...all: readonly (Advice | null)[]): Advice | null {
  const actions = new Set(all.flatMap((one) => one?.action ?? []));
  const commands = new Set(all.flatMap((one) => one?.command ?? []));
  if (actions.size + commands.size === 0) return null;
  return {
    ...(actions.size > 0 && { action: [...actions].join('. ') }),
    ...(commands.size > 0 && { command: [...commands].join(' && ') }),
  };
}
