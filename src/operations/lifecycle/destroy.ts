/** Removing a VM from all its hosts. The operator's directory goes last, so an interrupted run can be repeated. */
import { existsSync } from 'node:fs';
import { join } from 'node:path';

import { refuseElsewhere } from '../../api/host/claim.js';
import { nodeNamed } from '../../api/directory/cluster.js';
import type { NodeConfig } from '../../api/config/config.js';
import { isHere } from '../../hosts/launch.js';
import { hasMachines, type OpenCluster } from '../../hosts/open-cluster.js';
import { removeClusterFiles, userDisks } from '../../hosts/removal.js';
import { ordered } from '../../hosts/stop-condition.js';
import { hostedClusters } from '../../hosts/unit.js';
import { confirmLock, requireLockOn } from '../../hosts/vm-lock.js';
import { asFalconError, FalconError } from '../../lib/errors.js';
import { falconCommand } from '../../lib/shell.js';
import { forgetStaleVms, nameOfVm } from '../known-vms.js';
import { openWhereItIs } from '../moved.js';
import { serves } from '../observe/survival.js';
import type { Confirm, Output } from '../output.js';
import { answered, fetchAll } from '../replicas.js';
import { finishRemovals } from './retire.js';
import { shutDownGuest, stopInOrder } from './shutdown.js';
import { stopHere } from './stop.js';

export interface DestroyParams {
  /** Nodes whose hosts are lost for good, and are not asked. */
  readonly without: readonly string[];
  readonly confirm: Confirm;
}

/** Returns the paths that it has spared. Errors: DESTROY_REFUSED, HOST_UNREACHABLE, CLUSTER_ELSEWHERE, STOP_FAILED, DESTROY_FAILED, those of `confirm`. */
export async function destroyVm(directory: string, params: DestroyParams, output: Output): Promise<string[]> {
  const place = await openWhereItIs(directory, output);
  const { cluster, nodes } = place.config;
  for (const name of params.without)
    if (nodeNamed(place.config, name).ssh === null)
      throw new FalconError('USAGE', `--without is for hosts of their own, and ${name} runs on this machine`);
  if (!hasMachines(place)) refuseElsewhere(place);
  const remote = nodes.filter(({ name, ssh }) => ssh !== null && !params.without.includes(name));
  const present = await hostsWithReplica(place, remote);
  const spared = nodes.flatMap((node) => ownDisks(place, node).map((path) => `${path} of ${node.name}`));
  const rows = await fetchAll(place);
  const daemons = answered(rows).map(({ node }) => node);
  const running = daemons.length > 0;
  const hosts = present.length > 0 ? present.map(({ ssh }) => ssh).join(', ') : 'this machine';
  const name = nameOfVm(place);
  const summary = `This removes ${name} (${cluster} in ${place.directory}) with its disk images, from ${hosts}.`;
  const state = serves(rows)
    ? 'The VM is running.'
    : `Falcon still runs on ${daemons.join(', ')}, but does not serve the VM there.`;
  const stays = spared.length > 0 ? [`Your own disks stay: ${spared.join(', ')}.`] : [];
  params.confirm({ lines: [summary, ...(running ? [state] : []), ...stays], wanted: cluster });

  await requireLockOn(
    place,
    present.map(({ name }) => name),
  );
  // Disks that stay must be left consistent.
  const plan =
    spared.length > 0
      ? await shutDownGuest(place, null, output).catch(adviseForce(place))
      : { primary: null, conditions: Object.fromEntries(nodes.map(({ name }) => [name, ordered])) };
  await finishRemovals(place, output);
  if (!hasMachines(place)) await stopHere(place, plan);
  const stopped = nodes.filter((node) => present.includes(node) || (hasMachines(place) && node.ssh === null));
  const names = stopped.map(({ name }) => name);
  for (const outcome of await stopInOrder(plan, names, (name, condition) => place.host(name).stop(condition)))
    if (outcome.status === 'rejected') throw outcome.reason;
  const kept: string[] = [];
  // `directory` may be this host's own part.
  for (const node of present.toSorted((a, b) => Number(isHere(a)) - Number(isHere(b)))) {
    const paths = await place.host(node.name).destroy('remove');
    for (const path of paths) output.out(`kept on ${node.name}: ${path}`);
    kept.push(...paths);
    output.say(`removed from ${node.ssh}`);
  }
  await confirmLock();
  const keptHere = existsSync(join(place.directory, 'falcon.json')) ? removeClusterFiles(place) : [];
  for (const path of keptHere) output.out(`kept: ${path}`);
  forgetStaleVms();
  for (const name of params.without)
    output.out(`${name} was skipped: its host still has ${join(hostedClusters, cluster)}`);
  output.out(`${name} is destroyed`);
  return [...kept, ...keptHere];
}

/** This command has no option that cuts the power. */
function adviseForce({ directory }: OpenCluster): (error: unknown) => never {
  return (error) => {
    const { code } = asFalconError(error);
    if (code !== 'SHUTDOWN_TIMEOUT' && code !== 'SHUTDOWN_REFUSED') throw error;
    throw new FalconError(
      code,
      `nothing was removed; ${falconCommand('down', directory, '--force')} cuts its power`,
    );
  };
}

function ownDisks({ directory, config }: OpenCluster, { name, ssh }: NodeConfig): string[] {
  return userDisks(
    { directory: ssh === null ? directory : join(hostedClusters, config.cluster), config },
    name,
  );
}

/** Those that an earlier run has not emptied. Errors: the first refusal. */
async function hostsWithReplica(place: OpenCluster, nodes: readonly NodeConfig[]): Promise<NodeConfig[]> {
  const check = async (node: NodeConfig): Promise<NodeConfig[]> => {
    try {
      await place.host(node.name).destroy('check');
      return [node];
    } catch (error) {
      const { code, detail } = asFalconError(error);
      if (code === 'NOT_INITIALISED') return [];
      if (code !== 'HOST_UNREACHABLE') throw error;
      const remedy = `nothing was removed; if that host is lost for good, pass --without ${node.name}`;
      throw new FalconError(code, `${detail}; ${remedy}`, { cause: error });
    }
  };
  return (await Promise.all(nodes.map(check))).flat();
}
