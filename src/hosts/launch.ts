/**
 * Starts daemons on this machine where systemd does not: detached, each in a session of its own, and in the network namespaces
 * that the configuration names. A start that fails is taken back.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { closeSync, fstatSync, mkdirSync, openSync, renameSync, statSync, writeSync } from 'node:fs';
import { networkInterfaces } from 'node:os';
import { join, resolve } from 'node:path';

import { joinBridges } from '../adapters/host/bridge.js';
import { joinUplink } from '../adapters/host/uplink.js';
import { guestFiles } from '../adapters/qemu/guest-files.js';
import { type Lock, takeLock } from '../adapters/lock.js';
import { claimCluster, launchLock } from '../api/host/claim.js';
import { fetchStatus } from '../api/admin/client.js';
import type { ReplicaStatus } from '../api/admin/status.js';
import { type ClusterPlace, loadCluster, nodeNamed, nodePaths } from '../api/directory/cluster.js';
import { refuseStandbyStart } from '../api/directory/standby.js';
import type { ClusterConfig, NodeConfig } from '../api/config/config.js';
import { explainingLine, startRecord } from '../api/host/last-words.js';
import {
  daemonCommand,
  findTapWatch,
  hasGuest,
  refuseSecondStart,
  runHostScript,
  type Say,
  stopCluster,
  stopDaemons,
  stopKeepingGuests,
  stopOrder,
  tapWatchArguments,
  usesNamespaces,
} from '../api/host/lifecycle.js';
import { tapsOf } from '../api/config/taps.js';
import { boundsOf } from '../api/config/timeouts.js';
import { bounds } from '../lib/bounds.js';
import { errnoOf, FalconError, messageOf } from '../lib/errors.js';
import type { Interrupt } from '../lib/interrupt.js';
import { openFile } from '../lib/open-file.js';
import { repositoryRoot } from '../lib/root.js';
import { monotonicMs } from '../lib/time.js';
import { addressesOf } from '../paths/pairs.js';

type Waiter = Pick<Interrupt, 'check' | 'pause'>;

export interface Launched {
  readonly node: NodeConfig;
  readonly child: ChildProcess;
  /** A guest was there before the daemon. */
  readonly adopts: boolean;
  readonly log: string;
  /** Where this run's part of the log starts. */
  readonly logStart: number;
  /** Why the daemon is no more; null while it runs. */
  ended: string | null;
}

/** Whether this machine has one of the node's addresses. One that no other machine reaches by ssh is looked for here in any case. */
export function isHere(node: Pick<NodeConfig, 'ssh' | 'address' | 'fallbacks'>): boolean {
  if (node.ssh === null) return true;
  const own = Object.values(networkInterfaces()).flatMap((found) => found ?? []);
  return own.some(({ address }) => addressesOf(node).includes(address));
}

/** Returns when all answer. `only`: that node alone. Errors: HOST_WRONG, ALREADY_RUNNING, START_FAILED, INTERRUPTED. */
export async function launch(
  directory: string,
  only: string | null,
  interrupt: Waiter,
  { out, say }: { readonly out: Say; readonly say: Say },
): Promise<Launched[]> {
  const place = loadCluster(directory);
  const nodes = only === null ? place.config.nodes : [nodeNamed(place.config, only)];
  const away = nodes.find((node) => !isHere(node));
  if (away !== undefined)
    throw new FalconError(
      'HOST_WRONG',
      `${away.name} has the address ${away.address}, and this host has not`,
    );
  using _lock = await waitForLock(place, interrupt);
  await refuseSecondStart(place, nodes);
  for (const { name } of nodes) refuseStandbyStart(nodePaths(place.directory, name).directory);
  // Here and not by each daemon, which has to answer soon.
  const { vm } = place.config;
  if (vm.kind === 'qemu' && nodes.some((node) => node.vm)) guestFiles(vm, true);
  const launched = await start(place, nodes, interrupt, say);
  for (const { node, child } of launched) {
    out(`${node.name}: process ${child.pid ?? 0}`);
    child.unref();
  }
  return launched;
}

/** Two replicas may be brought back at the same time: one is started after the other. */
async function waitForLock(place: ClusterPlace, interrupt: Waiter): Promise<Lock> {
  const { launchLockWaitMs, pollMs } = boundsOf(place);
  const path = launchLock(place.directory);
  for (const end = monotonicMs() + launchLockWaitMs; ; await interrupt.pause(pollMs)) {
    interrupt.check();
    const lock = takeLock(path);
    if (lock !== null) return lock;
    if (monotonicMs() >= end)
      throw new FalconError('ALREADY_RUNNING', `another start holds ${path} since ${launchLockWaitMs} ms`);
  }
}

async function start(
  place: ClusterPlace,
  nodes: readonly NodeConfig[],
  interrupt: Waiter,
  say: Say,
): Promise<Launched[]> {
  const adopts = nodes.some(({ name }) => hasGuest(place, name));
  try {
    // What an unclean stop has left: sockets, pid files, shared memory.
    await stopKeepingGuests(place, nodes, say);
    claimCluster(place);
    if (needsHosts(place.config, nodes, adopts)) await makeHosts(place);
    for (const node of nodes) joinBridges(tapsOf(place.config, node));
    interrupt.check();
    const launched = nodes.map((node) => spawnDaemon(place.directory, node, adopts));
    await waitForAnswers(place, launched, interrupt);
    for (const node of nodes)
      if (tapsOf(place.config, node).length > 0) spawnTapWatch(place.directory, node.name);
    return launched;
  } catch (error) {
    await undoStart(place, nodes, adopts, say);
    throw error;
  }
}

async function makeHosts({
  directory,
  config: { cluster, vm, lan, uplinks = [] },
}: ClusterPlace): Promise<void> {
  await runHostScript(repositoryRoot, 'up', directory);
  const id = cluster.slice(-8);
  const common = {
    mtu: vm.kind === 'qemu' ? vm.mtu : 1500,
    netns: `falcon-${id}-lan`,
    learning: lan === 'learn',
  };
  const joining = uplinks.map(async (port, card) => {
    const [device, lan] = card === 0 ? [`up${id}`, 'lan0'] : [`up${id}-${card}`, `net${card}`];
    if (port !== null) await joinUplink({ ...common, device, port, lan });
  });
  await Promise.all(joining);
}

/** A guest that is adopted keeps its taps. */
function needsHosts(config: ClusterConfig, nodes: readonly NodeConfig[], adopts: boolean): boolean {
  if (nodes.length === config.nodes.length && !adopts) return usesNamespaces(config);
  return nodes.some(
    ({ netns }) => netns !== null && statSync(`/run/netns/${netns}`, { throwIfNoEntry: false }) === undefined,
  );
}

/**
 * After a start that failed or was interrupted. A guest that was there before may be the VM's only guest, and stays for the
 * next start. If a guest has begun to serve since, or has been synced, all replicas keep running.
 */
export async function undoStart(
  place: ClusterPlace,
  nodes: readonly NodeConfig[],
  adopts: boolean,
  say: Say,
): Promise<void> {
  const statuses = await Promise.all(nodes.map((node) => statusNow(place, node)));
  const mayServe = ({ name }: NodeConfig, at: number): boolean => {
    const status = statuses[at] ?? null;
    // A daemon that does not answer may serve.
    if (status === null) return !adopts && hasGuest(place, name);
    return adopts ? status.primary !== null : status.guest.newest === true || status.guest.syncOp > 0;
  };
  const serving = nodes.find(mayServe);
  if (serving !== undefined)
    return say(`${serving.name} has the VM's guest, so only falcon down stops the replicas`);
  await (adopts ? stopKeepingGuests : takeBack)(place, nodes, say);
}

/** Stops what was launched. One node alone leaves the namespaces and the shared memory to the others. */
export async function takeBack(place: ClusterPlace, nodes: readonly NodeConfig[], say: Say): Promise<void> {
  if (nodes.length === place.config.nodes.length) await stopCluster(repositoryRoot, place, say);
  else await stopDaemons(place, nodes, stopOrder, say);
}

function spawnDaemon(directory: string, node: NodeConfig, adopts: boolean): Launched {
  const paths = nodePaths(directory, node.name);
  mkdirSync(paths.directory, { recursive: true, mode: 0o700 });
  rotate(paths.log);
  const program = resolve(process.env['FALCON_DAEMON'] ?? join(repositoryRoot, 'dist/src/daemon/main.js'));
  const daemon = daemonCommand(program, directory, node.name);
  const [file = '', ...args] = node.netns === null ? daemon : ['ip', 'netns', 'exec', node.netns, ...daemon];
  using log = openFile(paths.log, 'a', 0o600);
  const record = { level: 30, time: Date.now(), node: node.name, msg: startRecord };
  writeSync(log.fd, `${JSON.stringify(record)}\n`);
  const logStart = fstatSync(log.fd).size;
  const env = { ...process.env, UV_THREADPOOL_SIZE: String(bounds.storageThreads) };
  const child = spawn(file, args, { stdio: ['ignore', log.fd, log.fd], detached: true, cwd: directory, env });
  const started: Launched = { node, child, adopts, log: paths.log, logStart, ended: null };
  child.once('error', (error) => (started.ended = messageOf(error)));
  child.once('exit', (code, by) => (started.ended = `ended with ${code ?? by}`));
  return started;
}

function spawnTapWatch(directory: string, node: string): void {
  if (findTapWatch(directory, node).length > 0) return;
  const args = [join(repositoryRoot, 'dist/src/hosts/main.js'), ...tapWatchArguments(directory, node)];
  const log = openSync(nodePaths(directory, node).log, 'a', 0o600);
  spawn(process.execPath, args, { stdio: ['ignore', log, log], detached: true, cwd: directory }).unref();
  closeSync(log);
}

/** One old log is kept, so that restarts do not fill the disk. */
function rotate(log: string): void {
  try {
    if (statSync(log).size > bounds.daemonLogMaxBytes) renameSync(log, `${log}.1`);
  } catch (error) {
    if (errnoOf(error) !== 'ENOENT') throw error;
  }
}

/** Until every daemon answers. Errors: START_FAILED, INTERRUPTED. */
async function waitForAnswers(
  place: ClusterPlace,
  started: readonly Launched[],
  interrupt: Waiter,
): Promise<void> {
  const { daemonStartMs, pollMs } = boundsOf(place);
  const end = monotonicMs() + daemonStartMs;
  let waiting = started;
  for (;;) {
    interrupt.check();
    const dead = started.find(({ ended }) => ended !== null);
    if (dead !== undefined) throw new FalconError('START_FAILED', endOf(dead));
    const answers = await Promise.all(waiting.map(({ node }) => statusNow(place, node)));
    waiting = waiting.filter((_, i) => answers[i] === null);
    const first = waiting[0];
    if (first === undefined) return;
    if (monotonicMs() >= end)
      throw new FalconError('START_FAILED', `${first.node.name} does not answer after ${daemonStartMs} ms`);
    await interrupt.pause(pollMs);
  }
}

function statusNow(place: ClusterPlace, node: NodeConfig): Promise<ReplicaStatus | null> {
  const timeoutMs = boundsOf(place).adminRequestMs;
  return fetchStatus(nodePaths(place.directory, node.name).adminSocket, { timeoutMs }).catch(() => null);
}

export function endOf(started: Launched): string {
  const line = explainingLine(started.log, started.logStart) ?? started.ended ?? 'ended';
  return `${started.node.name}: ${line}`;
}
