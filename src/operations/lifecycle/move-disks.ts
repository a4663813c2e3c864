/**
 * `falcon disk move`: gives each replica in turn empty disks on other storage, and waits until a resync has filled
 * them. The hosts' own configurations record the progress, so an interrupted move continues when it is run again.
 */
import { isDeepStrictEqual } from 'node:util';

import { hasReadyGuest, isRunning, memberIn, verdictOf } from '../../api/admin/protection.js';
import type { ReplicaStatus } from '../../api/admin/status.js';
import type { ClusterConfig } from '../../api/config/config.js';
import { type ClusterPlace, diskPlaces, nodeNamed } from '../../api/directory/cluster.js';
import {
  type DiskPlacement,
  placementOfDisks,
  withDiskPlacement,
} from '../../api/directory/disk-placement.js';
import { addedDisks, qemuVmOf } from '../../api/directory/vm-shape.js';
import type { MovedDisk } from '../../hosts/host.js';
import { hasMachines, onReplicas, openCluster, type OpenCluster } from '../../hosts/open-cluster.js';
import { isTpm } from '../../lib/disks.js';
import { FalconError, formatError } from '../../lib/errors.js';
import { Interrupt } from '../../lib/interrupt.js';
import { listed } from '../../lib/names.js';
import { withCodes } from '../check/examine.js';
import { requirePassed } from '../check/verdict.js';
import { updateHostConfig, updateOwnConfig } from '../config-update.js';
import { openWhereItIs } from '../moved.js';
import type { Output } from '../output.js';
import { fetchAll, fetchElected, primaryOf, refuseSilence } from '../replicas.js';
import { untilSpare } from './leaving.js';
import { untilOthersAreWhole } from './restart.js';
import { reloadPeers } from './secret.js';
import { waitForReplica } from './waiting.js';

export type Destination =
  /** All disks. `storage` undefined: into the node's directory. No `nodes`: on every host with a guest. */
  | { readonly storage: string | undefined; readonly nodes: readonly string[] }
  /** One disk, to a file or block device for each of these nodes. `disk` null: the VM's only one. */
  | { readonly disk: string | null; readonly paths: ReadonlyMap<string, string> };

interface HostMove {
  readonly node: string;
  readonly from: DiskPlacement;
  readonly to: DiskPlacement;
  /** Empty: an earlier run has switched this host over. */
  readonly disks: readonly MovedDisk[];
}

/** Errors: USAGE, CHANGE_REFUSED and HOST_UNREACHABLE before anything changes; STOP_REFUSED, START_FAILED, INTERRUPTED. */
export async function moveDisks(
  directory: string,
  { destination, check }: { readonly destination: Destination; readonly check: boolean },
  output: Output,
): Promise<void> {
  const cluster = await openWhereItIs(directory, output);
  const nodes = nodesOf(cluster.config, destination);
  refuseSilence(cluster, await fetchAll(cluster));
  const primary = await requireMovable(cluster);
  const moves = await rehearse(cluster, inOrder(nodes, primary), destination, output);
  for (const { node, disks } of moves)
    for (const { name, from, to } of disks) output.out(`${node}: ${name} moves from ${from} to ${to}`);
  warnOfLapse(cluster.config, primary, moves, output);
  if (check) return output.out('the rehearsal has passed; nothing was changed');
  using interrupt = new Interrupt();
  for (const move of moves) {
    interrupt.check();
    await moveOne(cluster.directory, move, interrupt, output);
  }
}

/** Errors: USAGE, CHANGE_REFUSED. */
function nodesOf(config: ClusterConfig, destination: Destination): string[] {
  const servers = config.nodes.filter(({ vm }) => vm).map(({ name }) => name);
  if (qemuVmOf(config).disks.length === 0) throw new FalconError('CHANGE_REFUSED', 'the VM has no disks');
  if (servers.length < 2)
    throw new FalconError(
      'CHANGE_REFUSED',
      'no other member could run the VM meanwhile; falcon member add adds one',
    );
  const named = 'paths' in destination ? [...destination.paths.keys()] : [...new Set(destination.nodes)];
  for (const node of named)
    if (!nodeNamed(config, node).vm) throw new FalconError('USAGE', `${node} is a witness, and has no disks`);
  return named.length > 0 ? named : servers;
}

/** Members that protect nothing come first. The primary comes last, so that leadership moves once. */
function inOrder(nodes: readonly string[], primary: ReplicaStatus): string[] {
  const rank = (node: string): number =>
    node === primary.node ? 2 : Number(hasReadyGuest(memberIn(verdictOf(primary), node)));
  return nodes.toSorted((one, other) => rank(one) - rank(other));
}

/** Returns the primary, from whose running guest a member can be resynced. Errors: CHANGE_REFUSED. */
async function requireMovable(cluster: OpenCluster): Promise<ReplicaStatus> {
  const refusal = (why: string): FalconError => new FalconError('CHANGE_REFUSED', why);
  const rows = await fetchElected(cluster);
  const primary = primaryOf(rows);
  if (primary === null || !isRunning(verdictOf(primary)))
    throw refusal('disks move only while the VM runs; falcon health shows why it does not');
  if (verdictOf(primary).disksDiffer !== undefined)
    throw refusal("the members' disks differ, and a move would choose among them; repair them first");
  const pending = primary.shape?.pending?.shape;
  if (pending !== undefined && addedDisks(qemuVmOf(cluster.config), pending).length > 0)
    throw refusal(
      'a new disk is pending, and its place is fixed; run falcon set --cancel, and add it afterwards',
    );
  return primary;
}

/** Errors: USAGE. */
function placementFor(place: ClusterPlace, name: string, destination: Destination): DiskPlacement {
  if ('storage' in destination) return { storage: destination.storage, disks: [] };
  const node = nodeNamed(place.config, name);
  const places = diskPlaces(place, node);
  const names = places.filter((one) => !isTpm(one)).map((one) => one.name);
  const disk = destination.disk ?? (names.length === 1 ? names[0] : undefined);
  if (disk === undefined || !names.includes(disk))
    throw new FalconError('USAGE', `--disk must be one of: ${names.join(', ')}`);
  const disks = places.map((one) => (one.name === disk ? destination.paths.get(name)! : one.path));
  return { storage: node.storage, disks };
}

/** Every host must be reachable, since each records where all members have their disks. */
async function rehearse(
  cluster: OpenCluster,
  nodes: readonly string[],
  destination: Destination,
  output: Output,
): Promise<HostMove[]> {
  for (const { name } of cluster.config.nodes) await cluster.host(name).config();
  const moves: HostMove[] = [];
  for (const node of nodes) {
    const config = await cluster.host(node).config();
    const to = placementFor(onReplicas(cluster, config), node, destination);
    const { disks, findings } = await cluster.host(node).rehearseDiskMove(to);
    if (disks.length > 0)
      requirePassed(
        [{ node, findings: withCodes(findings) }],
        { unchecked: true, refusal: 'CHANGE_REFUSED' },
        output,
      );
    const from = placementOfDisks(nodeNamed(config, node));
    moves.push({ node, from, to: disks.length > 0 ? to : from, disks });
  }
  // Each trial has seen only its own node's new paths.
  const paths = moves.flatMap(({ node, disks }) =>
    disks.map(({ to }) => ({ to, ssh: nodeNamed(cluster.config, node).ssh })),
  );
  const shared = paths.find((one) => paths.filter((other) => isDeepStrictEqual(one, other)).length > 1);
  if (shared !== undefined) throw new FalconError('CHANGE_REFUSED', `${shared.to} would hold two disks`);
  return moves;
}

function warnOfLapse(
  config: ClusterConfig,
  primary: ReplicaStatus,
  moves: readonly HostMove[],
  output: Output,
): void {
  const nodes = moves.filter(({ disks }) => disks.length > 0).map(({ node }) => node);
  if (nodes.length === 0) return;
  const during = `while the data is copied to ${listed(nodes)}${nodes.length > 1 ? ', one after the other' : ''}`;
  if (verdictOf(primary).members.filter(hasReadyGuest).length > 2)
    return output.say(`the VM has one backup fewer ${during}`);
  const waits = config.output.whenUnprotected === 'hold' ? ', and clients wait (whenUnprotected: hold),' : '';
  output.say(`warning: the VM is unprotected${waits} ${during}`);
}

async function moveOne(
  directory: string,
  move: HostMove,
  interrupt: Interrupt,
  output: Output,
): Promise<void> {
  const { node, to, disks } = move;
  if (disks.length > 0) {
    await stopForMove(openCluster(directory), node, interrupt, output);
    await restartOnNewDisks(directory, move, output);
    output.out(
      `${node} keeps its former disks, until the new ones are in sync: ${disks.map(({ from }) => from).join(', ')}`,
    );
  }
  const cluster = await publish(directory, node, to);
  await cluster.host(node).start();
  const { rows, text } = await waitForReplica(cluster, nodeNamed(cluster.config, node), interrupt, output);
  const primary = primaryOf(rows);
  if (primary === null || !hasReadyGuest(memberIn(verdictOf(primary), node)))
    throw new FalconError(
      'START_FAILED',
      `the new disks of ${node} are not synced yet (${text}); run the command again`,
    );
  output.out(
    `${node} is in sync on its ${disks.length > 0 ? 'new disks' : 'disks, which were there already'}`,
  );
  const config = await cluster.host(node).config();
  const used = diskPlaces(onReplicas(cluster, config), nodeNamed(config, node)).map(({ path }) => path);
  const unused = disks.map(({ from }) => from).filter((path) => !used.includes(path));
  if (unused.length > 0)
    output.out(`${node} no longer needs its former disks, so you may delete them: ${unused.join(', ')}`);
}

/** Errors: CHANGE_REFUSED, STOP_REFUSED, INTERRUPTED; the replica keeps running then. */
async function stopForMove(
  cluster: OpenCluster,
  node: string,
  interrupt: Interrupt,
  output: Output,
): Promise<void> {
  const primary = await requireMovable(cluster);
  if (hasReadyGuest(memberIn(verdictOf(primary), node)))
    await untilOthersAreWhole(cluster, node, interrupt, output);
  await cluster.host(node).stop(await untilSpare(cluster, node, output, interrupt));
}

/** If a step fails, the replica starts again, with its former disks unless the new ones have received data. */
async function restartOnNewDisks(directory: string, move: HostMove, output: Output): Promise<void> {
  const { node, to } = move;
  const cluster = openCluster(directory);
  try {
    // If the primary has failed since the stop, these disks may be the last ones.
    const { at } = await cluster.host(node).fate();
    await requireMovable(cluster);
    await cluster.host(node).switchDisks(to, at);
    await (await keepPlacement(directory, node, to)).host(node).start();
  } catch (error) {
    await rollBack(cluster, move, output).catch((again: unknown) =>
      output.say(`warning: ${node} was left as it is: ${formatError(again)}`),
    );
    throw error;
  }
}

/** A start that was reported as failed may have succeeded since, so this looks before each step. */
async function rollBack(cluster: OpenCluster, { node, from }: HostMove, output: Output): Promise<void> {
  const host = cluster.host(node);
  const isSwitched = !isDeepStrictEqual(placementOfDisks(nodeNamed(await host.config(), node)), from);
  if (isSwitched) {
    if ((await host.fate()).running) await host.stop(await untilSpare(cluster, node, output));
    const { content } = await host.disks();
    if (content === 'empty' || content === 'partial') {
      await host.stop({ when: 'off' });
      await updateHostConfig(host, (config) => withDiskPlacement(config, node, from));
    }
  }
  const now = placementOfDisks(nodeNamed(await host.config(), node));
  await (await keepPlacement(cluster.directory, node, now)).host(node).start();
  output.say(`${node} runs with its ${isDeepStrictEqual(now, from) ? 'former disks again' : 'new disks'}`);
}

/** Updates the command's own directory, and returns the cluster as it is then. */
function keepPlacement(directory: string, node: string, placement: DiskPlacement): Promise<OpenCluster> {
  return updateOwnConfig(directory, (config) => withDiskPlacement(config, node, placement));
}

/** Updates the other hosts and their daemons, so that a later `falcon reload` finds no difference. */
async function publish(directory: string, node: string, placement: DiskPlacement): Promise<OpenCluster> {
  const cluster = await keepPlacement(directory, node, placement);
  if (hasMachines(cluster))
    for (const { name } of cluster.config.nodes)
      await updateHostConfig(cluster.host(name), (config) => withDiskPlacement(config, node, placement));
  await reloadPeers(cluster);
  return cluster;
}
