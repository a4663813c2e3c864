/** Applying an edited falcon.json to all hosts. */
import { lastGoodConfig, loadConfig, writeConfig } from '../../api/directory/cluster.js';
import { configWarnings } from '../../api/directory/config-warnings.js';
import { changesOf } from '../../api/config/config-changes.js';
import type { Change } from '../../api/config/config-changes.js';
import { parseConfig } from '../../api/config/config.js';
import type { ClusterConfig } from '../../api/config/config.js';
import { boundsOf } from '../../api/config/timeouts.js';
import { hasMachines } from '../../hosts/open-cluster.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { FalconError } from '../../lib/errors.js';
import { openWhereItIs } from '../moved.js';
import type { Output } from '../output.js';
import { fetchElected, primaryOf, refuseSilence } from '../replicas.js';
import { restartReplicas } from './restart.js';
import { pinSlots } from '../hardware/shape-sync.js';

export interface ReloadParams {
  /** Restart replicas where a change needs that, instead of refusing it. */
  readonly restart: boolean;
}

/** Changes nothing if any change is refused. Errors: CONFIG_INVALID, HOST_UNREACHABLE, those of changeSafety and restartReplicas. */
export async function reloadConfig(
  directory: string,
  { restart }: ReloadParams,
  output: Output,
): Promise<void> {
  // Stopped replicas on this machine have no other record of what they ran with.
  const lastUsed = lastGoodConfig(directory);
  const cluster = await openWhereItIs(directory, output);
  if (await pinSlots(cluster)) output.out('vm.hardware is added, so that the NICs keep their PCI slots');
  const wanted = loadConfig(directory);
  const replicas = await Promise.all(
    cluster.config.nodes.map(async ({ name }): Promise<Replica> => {
      const host = cluster.host(name);
      // Errors: a host that is not asked could start later with what it has.
      const { running } = await host.fate();
      const stored = await host.config();
      const kept = changesOf(stored, wanted);
      if (!running) return { name, running, config: stored, changes: kept };
      const config = parseConfig(await host.ask('config'));
      return { name, running, config, changes: changesFrom(changesOf(config, wanted), kept) };
    }),
  );
  const earlier = [lastUsed ?? wanted, ...replicas.map(({ config }) => config)];
  for (const warning of configWarnings(directory, wanted, earlier)) output.say(warning);
  const changes = distinct(replicas.flatMap((replica) => replica.changes));
  if (changes.length === 0) {
    output.out('all hosts have this configuration');
    return;
  }
  const anyRuns = replicas.some(({ running }) => running);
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
  if (anyRuns && changes.some(({ reach }) => reach === 'log')) await changeSafety(cluster, wanted, output);
  await tellHosts(cluster, wanted);
  output.out(`changed: ${changes.map(({ path }) => path).join(', ')}`);
  const due = replicas.filter((one) => one.running && one.changes.some(({ reach }) => reach === 'restart'));
  await restartReplicas(
    cluster,
    due.map(({ name }) => name),
    output,
  );
}

interface Replica {
  readonly name: string;
  readonly running: boolean;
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

/** Replicas on this machine read DIR itself. */
async function tellHosts(cluster: OpenCluster, config: ClusterConfig): Promise<void> {
  if (!hasMachines(cluster)) return;
  for (const { name } of cluster.config.nodes) await cluster.host(name).configure(config);
  writeConfig(cluster.directory, config);
}
