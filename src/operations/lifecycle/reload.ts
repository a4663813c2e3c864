/** Applying an edited falcon.json, and a new secret, to all hosts. */
import { lastGoodConfig, loadConfig, nodeNamed } from '../../api/directory/cluster.js';
import { configWarnings } from '../../api/directory/config-warnings.js';
import { newSecret, writeSecret } from '../../api/directory/secret.js';
import { type Change, changesOf } from '../../api/config/config-changes.js';
import { type ClusterConfig, parseConfig } from '../../api/config/config.js';
import { boundsOf } from '../../api/config/timeouts.js';
import { runHostScript, usesNamespaces } from '../../api/host/lifecycle.js';
import { hasMachines, type OpenCluster } from '../../hosts/open-cluster.js';
import { ordered } from '../../hosts/stop-condition.js';
import { confirmLock } from '../../hosts/vm-lock.js';
import { FalconError } from '../../lib/errors.js';
import { listed } from '../../lib/names.js';
import { repositoryRoot } from '../../lib/root.js';
import { isSamePath, pathsBetween } from '../../paths/pairs.js';
import { rehearseChange } from '../check/rehearsal.js';
import { requirePassed } from '../check/verdict.js';
import { updateOwnConfig } from '../config-update.js';
import { openWhereItIs } from '../moved.js';
import type { Output } from '../output.js';
import { answered, fetchAll, fetchElected, primaryOf, refuseSilence } from '../replicas.js';
import { restartReplicas } from './restart.js';
import { reloadPeers, requireRotatable, spreadSecret, surveySecrets } from './secret.js';
import { pinSlots } from '../hardware/shape-sync.js';

export interface ReloadParams {
  /** Restart replicas where a change needs that, instead of refusing it. */
  readonly restart: boolean;
  /** Replace the directory's secret with a random one first. */
  readonly newSecret?: boolean;
  /** Only rehearses. */
  readonly check?: boolean;
}

/** Changes nothing if any change is refused. Errors: CONFIG_INVALID, HOST_UNREACHABLE, those of changeSafety and restartReplicas. */
export async function reloadConfig(
  directory: string,
  { restart, newSecret: renews = false, check = false }: ReloadParams,
  output: Output,
): Promise<void> {
  // Stopped replicas on this machine have no other record of what they ran with.
  const lastUsed = lastGoodConfig(directory);
  const cluster = await openWhereItIs(directory, output);
  if (!check && (await pinSlots(cluster)))
    output.out('vm.hardware is added, so that the NICs keep their PCI slots');
  const wanted = loadConfig(directory);
  const replicas = await Promise.all(
    cluster.config.nodes.map(async ({ name }): Promise<Replica> => {
      const host = cluster.host(name);
      // Errors: a host that is not asked could start later with what it has.
      const { running } = await host.fate();
      const stored = await host.config();
      const kept = changesOf(stored, wanted);
      if (!running) return { name, running, stored, config: stored, changes: kept };
      const config = parseConfig(await host.ask('config'));
      return { name, running, stored, config, changes: changesFrom(changesOf(config, wanted), kept) };
    }),
  );
  const earlier = [lastUsed ?? wanted, ...replicas.map(({ config }) => config)];
  for (const warning of configWarnings(directory, wanted, earlier)) output.say(warning);
  const changes = distinct(replicas.flatMap((replica) => replica.changes));
  const runs = replicas.filter(({ running }) => running).map(({ name }) => name);
  const secrets = await surveySecrets(cluster, runs);
  if (secrets.isRetired && !renews)
    output.say(`warning: the hosts have replaced the secret in ${directory}; copy the new one from a host`);
  const rotates = renews || (!secrets.isRetired && (secrets.differs || secrets.outdated.length > 0));
  if (rotates) {
    requireRotatable(cluster);
    changes.push({ path: 'secret', reach: 'restart', remark: 'the replicas have another one' });
  }
  const rehearse = async (before: ClusterConfig, restarted: readonly string[]): Promise<void> => {
    const reports = await rehearseChange({ ...cluster, config: wanted }, before, restarted);
    requirePassed(reports, { refusal: 'CHANGE_REFUSED' }, output);
  };
  if (changes.length === 0) {
    const stopped = replicas.filter(({ running }) => !running).map(({ name }) => name);
    const isEdited = !hasMachines(cluster) && changesOf(lastUsed ?? wanted, wanted).some(isRehearsed);
    if (stopped.length > 0 && (check || isEdited)) await rehearse(lastUsed ?? wanted, check ? stopped : []);
    output.out('all hosts have this configuration');
    return;
  }
  const anyRuns = runs.length > 0;
  for (const { path, reach, remark } of changes) {
    if (reach === 'command') throw new FalconError('CONFIG_INVALID', `cannot change so: ${remark}`, { path });
    if (reach === 'together' && anyRuns)
      throw new FalconError(
        'CONFIG_INVALID',
        `${remark}, so it changes while none runs (falcon down, reload, up)`,
        { path },
      );
    if (reach === 'restart' && anyRuns && !restart)
      throw new FalconError('CONFIG_INVALID', `${remark}: falcon reload --restart does that`, { path });
  }
  const moves = changes.some(({ path }) => placePath.test(path));
  if (moves) requireNewPlaces(cluster, earlier);
  const reroutes = changes.some(({ path }) => path.endsWith('.fallbacks'));
  if (reroutes && !moves) await requirePaths(cluster);
  const outdated = renews ? runs : rotates ? secrets.outdated : [];
  const due = replicas
    .filter((one, index) => one.running && (outdated.includes(one.name) || needsRestart(one, index)))
    .map(({ name }) => name);
  const paths = changes.map(({ path }) => path).join(', ');
  if (due.length > 0 || changes.some(isRehearsed))
    await rehearse(replicas.find((one) => one.changes.length > 0)?.config ?? wanted, due);
  if (check)
    return output.out(`it would change ${paths}${due.length > 0 ? `, and restart ${listed(due)}` : ''}`);
  if (anyRuns && changes.some(({ reach }) => reach === 'log')) await changeSafety(cluster, wanted, output);
  await configureHosts(cluster, replicas, wanted);
  if (reroutes && anyRuns && usesNamespaces(wanted))
    await runHostScript(repositoryRoot, 'addresses', cluster.directory);
  const isFollowed = changes.some(({ path }) => followedPath.test(path));
  if (isFollowed || reroutes) await reloadPeers(cluster);
  if (renews) await renewSecret(cluster);
  if (rotates) await spreadSecret(cluster);
  output.out(`changed: ${paths}`);
  // Members that have lost their addresses cannot wait for each other. The new daemons adopt the guests.
  if (moves && primaryOf(await fetchElected(cluster)) === null) await restartAtOnce(cluster, due, output);
  else await restartReplicas(cluster, due, output);
}

/** The other changes need nothing of a host. */
function isRehearsed({ reach }: Change): boolean {
  return reach !== 'now' && reach !== 'log';
}

const placePath = /^nodes\[\d+\]\.(address|port)$/;

/** A daemon follows these settings of the others while it runs. */
const followedPath = /^nodes\[(\d+)\]\.(address|port|disks)$/;

function needsRestart({ changes }: Replica, index: number): boolean {
  return changes.some(
    ({ path, reach }) => reach === 'restart' && Number(followedPath.exec(path)?.[1] ?? index) === index,
  );
}

/** The directory may be a host's own, whose daemon must keep accepting the secret that it replaces. */
async function renewSecret(cluster: OpenCluster): Promise<void> {
  const secret = newSecret();
  for (const { name } of cluster.config.nodes) await cluster.host(name).changeSecret('accept', secret);
  await reloadPeers(cluster);
  await confirmLock();
  writeSecret(cluster.directory, secret);
}

/** `earlier`: what the replicas run with. Errors: CHANGE_REFUSED. */
function requireNewPlaces(cluster: OpenCluster, earlier: readonly ClusterConfig[]): void {
  const { nodes } = cluster.config;
  const fixed = nodes.find(
    ({ name, netns, address }) =>
      netns !== null &&
      earlier.some((config) => config.nodes.some((one) => one.name === name && one.address !== address)),
  );
  if (fixed !== undefined)
    throw new FalconError('CHANGE_REFUSED', `the namespace of ${fixed.name} keeps its address`);
}

/** A new path that does not work is only a warning, since it may be meant for a network that is down now. Errors: CHANGE_REFUSED. */
async function requirePaths(cluster: OpenCluster): Promise<void> {
  const { config } = cluster;
  for (const { node, peers } of answered(await fetchAll(cluster))) {
    for (const { name, paths = [] } of peers) {
      const working = paths.filter(({ state }) => state === 'active' || state === 'standby');
      const kept = pathsBetween(nodeNamed(config, node), nodeNamed(config, name));
      if (working.length > 0 && !working.some((path) => kept.some((one) => isSamePath(one, path))))
        throw new FalconError(
          'CHANGE_REFUSED',
          `nothing was changed: it removes the last working path between ${node} and ${name}`,
        );
    }
  }
}

async function restartAtOnce(cluster: OpenCluster, nodes: readonly string[], output: Output): Promise<void> {
  for (const node of nodes) {
    await cluster.host(node).restart(ordered);
    output.out(`restarted ${node}`);
  }
}

interface Replica {
  readonly name: string;
  readonly running: boolean;
  /** What its host has. */
  readonly stored: ClusterConfig;
  /** What it runs with, or would start with. */
  readonly config: ClusterConfig;
  readonly changes: readonly Change[];
}

/** `lived`: what the replica runs with is different. `kept`: what it would start with is. */
function changesFrom(lived: readonly Change[], kept: readonly Change[]): readonly Change[] {
  const paths = lived.map(({ path }) => path);
  const known = kept.map(({ path }) => path);
  return [
    // What nothing that runs reads is in the file alone.
    ...lived.filter(({ path, reach }) => reach !== 'now' || known.includes(path)),
    ...kept
      .filter(({ path }) => !paths.includes(path))
      .map((change) => ({ ...change, reach: 'now' as const })),
  ];
}

function distinct(changes: readonly Change[]): Change[] {
  return [...new Map(changes.map((change) => [change.path, change])).values()];
}

/** Errors: CHANGE_REFUSED, CHANGE_ABANDONED, CONFIG_INVALID, LEADERSHIP_LOST, DAEMON_UNREACHABLE. */
async function changeSafety(
  cluster: OpenCluster,
  { timing, durability }: ClusterConfig,
  output: Output,
): Promise<void> {
  const rows = await fetchElected(cluster);
  refuseSilence(cluster, rows);
  const primary = primaryOf(rows);
  if (primary === null) throw new FalconError('CHANGE_REFUSED', 'there is no primary now');
  output.out('all members apply the safety settings');
  await cluster
    .host(primary.node)
    .ask('change-safety', { ...timing, durability }, { timeoutMs: 2 * boundsOf(cluster).adminTransferMs });
}

/** Replicas on this machine read DIR itself. Errors: CHANGE_REFUSED if a daemon has stored a change since the comparison. */
async function configureHosts(
  cluster: OpenCluster,
  replicas: readonly Replica[],
  wanted: ClusterConfig,
): Promise<void> {
  if (!hasMachines(cluster)) return;
  for (const { name, stored } of replicas) {
    const now = await cluster.host(name).config();
    // This command has changed the safety settings itself.
    const isExpected = changesOf(stored, now).every(({ reach }) => reach === 'log');
    await cluster.host(name).configure(wanted, isExpected ? now : stored);
  }
  await updateOwnConfig(cluster.directory, () => wanted);
}
