/**
 * Starting and stopping the daemons of a cluster on this machine, for the launch script and the command
 * line. Both must leave nothing behind, and must touch nothing that is not theirs: a daemon is recognised by
 * its owner, and by the `--dir` and `--node` that it was started with.
 */
import { spawn } from 'node:child_process';
import { existsSync, lstatSync, readdirSync, rmdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';

import type { EndReason } from '../../guest/disruptions.js';
import { bounds } from '../../lib/bounds.js';
import { asFalconError, errnoOf, FalconError, messageOf } from '../../lib/errors.js';
import { findQemu } from '../../lib/guest-processes.js';
import { listed } from '../../lib/names.js';
import { whyNotPrivate } from '../../lib/private.js';
import {
  findOwn,
  isRunning,
  type ProcessId,
  recognise,
  signalProcess,
  type Wanted,
} from '../../lib/process-identity.js';
import { hasWords, keepTail, readPidFile } from '../../lib/processes.js';
import { falconCommand } from '../../lib/shell.js';
import { waitUntil } from '../../lib/time.js';
import { endOrphan } from './end-orphan.js';
import { guestIdentity } from './guest-identity.js';
import { refuseElsewhere } from './claim.js';
import { callDaemon, someoneListens } from '../admin/client.js';
import {
  type ClusterPlace,
  nodePaths,
  type NodePaths,
  openLastGood,
  shmDirectory,
} from '../directory/cluster.js';
import type { ClusterConfig, NodeConfig } from '../config/config.js';
import { isRecord } from '../schema.js';
import { boundsOf, timeoutOf } from '../config/timeouts.js';

export type { EndReason };
export type Say = (line: string) => void;

export const stopOrder: EndReason = { cause: 'order', order: 'stop' };
/** For the leftovers of a replica that has no QEMU. It ends no guest that has appeared since. */
export const noGuest: EndReason = { cause: 'no-state', detail: 'there was no QEMU' };

/** The arguments by which the daemon of a node is started, and recognised. */
function daemonArguments(directory: string, node: string): readonly string[] {
  return ['--dir', directory, '--node', node];
}

/** An option of node. */
export const ownGarbage = '--single-threaded-gc';

/** A failover runs code that has never run in this process. V8 compiles it at the start, and keeps it. */
const compiledAhead: readonly string[] = ['--no-lazy', '--no-flush-bytecode'];

/**
 * The daemon's command line. Garbage collection runs only on the event loop's thread. That thread is realtime
 * and V8's helpers are not, so it would spin while it waits for them, and starve them of the CPU.
 */
export function daemonCommand(program: string, directory: string, node: string): readonly string[] {
  return [process.execPath, ownGarbage, ...compiledAhead, program, ...daemonArguments(directory, node)];
}

function operatorsProcess(words: readonly string[]): Wanted {
  return { owner: 'operator', matches: (args) => hasWords(args, words) };
}

/** The live daemon of a node, or null. */
export function daemonProcess(directory: string, node: string): ProcessId | null {
  const wanted = operatorsProcess(daemonArguments(directory, node));
  const pid = readPidFile(nodePaths(directory, node).pidFile);
  const recorded = pid === null ? null : recognise(pid, wanted);
  // A daemon whose launcher was killed may have no pid file, so search for it.
  return recorded ?? findOwn({ ...wanted, program: 'node' })[0] ?? null;
}

/** Its pid at this moment. To signal it or to wait for it, use `daemonProcess`. */
export function findDaemon(directory: string, node: string): number | null {
  return daemonProcess(directory, node)?.pid ?? null;
}

/** Errors: ALREADY_RUNNING if a daemon of one of `nodes` lives, CLUSTER_ELSEWHERE if one of another directory does. */
export async function refuseSecondStart(place: ClusterPlace, nodes: readonly NodeConfig[]): Promise<void> {
  refuseElsewhere(place);
  for (const { name } of nodes) {
    const pid = findDaemon(place.directory, name);
    if (pid !== null)
      throw new FalconError('ALREADY_RUNNING', `${name} is process ${pid}${othersDown(place, nodes)}`);
    const { adminSocket } = nodePaths(place.directory, name);
    if (existsSync(adminSocket) && (await someoneListens(adminSocket))) {
      throw new FalconError('ALREADY_RUNNING', `a daemon answers on ${adminSocket}`);
    }
  }
}

/** Advice for nodes that are down while another one runs. */
function othersDown(place: ClusterPlace, nodes: readonly NodeConfig[]): string {
  const down = nodes.filter(({ name }) => findDaemon(place.directory, name) === null);
  if (down.length === 0) return '';
  const names = down.map(({ name }) => name);
  const commands = names.map((name) => falconCommand('up', place.directory, '--node', name));
  return `; ${listed(names)} not: ${commands.join(', then ')}`;
}

/**
 * Stops the daemons of `nodes`, first gracefully and then by SIGKILL, with their QEMUs, and removes what they
 * leave in the file system. Errors: STOP_FAILED if a process outlives SIGKILL.
 */
export async function stopDaemons(
  place: ClusterPlace,
  nodes: readonly NodeConfig[],
  reason: EndReason,
  say: Say,
): Promise<void> {
  const results = await Promise.allSettled(nodes.map((node) => stopDaemon(place, node.name, reason, say)));
  const failed = results.find((result) => result.status === 'rejected');
  if (failed !== undefined) throw asFalconError(failed.reason);
  if (nodes.length === place.config.nodes.length) {
    removeShared(place.config.cluster, say);
  }
}

/** Whether a QEMU of the node runs, with or without its daemon. */
export function hasGuest(place: ClusterPlace, node: string): boolean {
  return findQemu(guestIdentity(place, node)).length > 0;
}

/** As `stopDaemons`, but a guest stays for the next daemon. */
export async function stopKeepingGuests(
  place: ClusterPlace,
  nodes: readonly NodeConfig[],
  say: Say,
): Promise<void> {
  const { directory, config } = place;
  for (const { name } of nodes) {
    const daemon = daemonProcess(directory, name);
    if (daemon !== null && signalProcess(daemon, 'SIGTERM'))
      await endProcess(name, daemon, timeoutOf(config, 'daemonStopMs'), say);
  }
  const kept = nodes.filter(({ name }) => hasGuest(place, name));
  for (const { name } of kept) removeDaemonFiles(nodePaths(directory, name));
  const rest = nodes.filter((node) => !kept.includes(node));
  await stopDaemons(place, rest, noGuest, say);
}

/** The arguments of `falcon-host` by which the process that restores a node's taps is started, and recognised. */
export function tapWatchArguments(directory: string, node: string): readonly string[] {
  return ['watch', directory, node];
}

export function findTapWatch(directory: string, node: string): ProcessId[] {
  return findOwn({ ...operatorsProcess(tapWatchArguments(directory, node)), program: 'node' });
}

/**
 * Removes the cluster's shared memory. A folder on which an operator has mounted a file system is only
 * emptied. Anything that another user has put in its place is left alone.
 */
export function removeShared(cluster: string, say: Say): void {
  const directory = shmDirectory(cluster);
  if (lstatSync(directory, { throwIfNoEntry: false }) === undefined) return;
  const why = whyNotPrivate(directory);
  if (why !== null) return say(`NOT_PRIVATE: it stays: ${why}`);
  try {
    for (const name of readdirSync(directory))
      rmSync(join(directory, name), { recursive: true, force: true });
    rmdirSync(directory);
  } catch (error) {
    const isMountPoint = errnoOf(error) === 'EBUSY' && (error as NodeJS.ErrnoException).path === directory;
    // Another command may be removing it too.
    if (!isMountPoint && errnoOf(error) !== 'ENOENT') throw error;
  }
}

async function stopDaemon(
  { directory, config }: ClusterPlace,
  node: string,
  reason: EndReason,
  say: Say,
): Promise<void> {
  const paths = nodePaths(directory, node);
  const daemon = daemonProcess(directory, node);
  let waitMs = timeoutOf(config, 'daemonStopMs');
  if (daemon !== null) {
    try {
      const timeoutMs = timeoutOf(config, 'adminRequestMs');
      const said = await callDaemon(paths.adminSocket, 'shutdown', {}, { timeoutMs });
      if (isRecord(said) && said.keepsMemory === true) {
        say(`${node}: the memory of its frozen guest is kept as a core`);
        waitMs += bounds.coreAtStopMs;
      }
    } catch (error) {
      // A daemon that does not listen yet gets SIGTERM without a message.
      const { code } = asFalconError(error);
      if (code !== 'DAEMON_UNREACHABLE') say(`${node}: ${code}, sending SIGTERM`);
      signalProcess(daemon, 'SIGTERM');
    }
    await endProcess(node, daemon, waitMs, say);
  }
  for (const watch of findTapWatch(directory, node)) signalProcess(watch, 'SIGTERM');
  await endOrphan({ directory, config }, node, reason);
  removeDaemonFiles(paths);
  for (const path of [paths.qmpSocket, paths.vncSocket, paths.orphanSocket]) rmSync(path, { force: true });
}

function removeDaemonFiles({ adminSocket, vmSocket, consoleSocket, pidFile }: NodePaths): void {
  for (const path of [adminSocket, vmSocket, consoleSocket, pidFile]) rmSync(path, { force: true });
}

async function endProcess(node: string, daemon: ProcessId, waitMs: number, say: Say): Promise<void> {
  const { pid } = daemon;
  const gone = (timeoutMs: number): Promise<boolean> =>
    waitUntil(() => !isRunning(daemon), { timeoutMs, everyMs: bounds.pollMs });
  if (await gone(waitMs)) return;
  say(`${node}: process ${pid} is still there, sending SIGTERM`);
  signalProcess(daemon, 'SIGTERM');
  if (await gone(bounds.terminateWaitMs)) return;
  say(`${node}: process ${pid} is still there, sending SIGKILL`);
  signalProcess(daemon, 'SIGKILL');
  if (await gone(bounds.killWaitMs)) return;
  throw new FalconError('STOP_FAILED', `${node}: process ${pid} outlived SIGKILL`);
}

/** Whether the nodes live in network namespaces of this machine. */
export function usesNamespaces(config: ClusterConfig): boolean {
  return config.nodes.some((node) => node.netns !== null);
}

/**
 * Makes or removes the hosts' network namespaces: `<root>/cluster/hosts/net <verb> <directory> <nodes>`.
 * Errors: START_FAILED, STOP_FAILED with the script's last output.
 */
export async function runHostScript(
  root: string,
  verb: 'up' | 'down' | 'addresses' | 'rewire' | 'add' | 'remove',
  directory: string,
  ...nodes: readonly string[]
): Promise<void> {
  const script = join(root, 'cluster/hosts/net');
  const place = openLastGood(directory);
  const child = spawn(script, [verb, directory, ...nodes], {
    stdio: ['ignore', 'pipe', 'pipe'],
    env: { ...process.env, FALCON_NET_CONFIG: JSON.stringify(place.config) },
    timeout: boundsOf(place).hostScriptMs,
  });
  const said = keepTail(child.stdout, child.stderr);
  const code = verb === 'down' || verb === 'remove' ? 'STOP_FAILED' : 'START_FAILED';
  await new Promise<void>((resolve, reject) => {
    child.once('error', (error) =>
      reject(new FalconError(code, `${script}: ${messageOf(error)}`, { cause: error })),
    );
    child.once('close', (status, by) => {
      if (status === 0) resolve();
      else
        reject(
          new FalconError(code, `${script} ${verb}: ${lastLine(said()) ?? `ended with ${status ?? by}`}`),
        );
    });
  });
}

/**
 * Stops all daemons and takes the host namespaces down; `root` is where Falcon's own files are. Errors: CLUSTER_ELSEWHERE,
 * and nothing was touched.
 */
export async function stopCluster(root: string, place: ClusterPlace, say: Say): Promise<void> {
  refuseElsewhere(place);
  try {
    await stopDaemons(place, place.config.nodes, stopOrder, say);
  } finally {
    if (usesNamespaces(place.config)) await runHostScript(root, 'down', place.directory);
  }
}

function lastLine(text: string): string | null {
  const line = text.split('\n').findLast((candidate) => candidate.trim() !== '');
  return line?.trim().slice(0, bounds.logLineMaxChars) ?? null;
}
