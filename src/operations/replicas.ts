/** Asking all replicas of a cluster at once. */
import { refuseElsewhere } from '../api/host/claim.js';
import type { ClusterPlace } from '../api/directory/cluster.js';
import { isHeard, isServing, type ReplicaStatus, type StatusRow } from '../api/admin/status.js';
import { boundsOf } from '../api/config/timeouts.js';
import { hasMachines, type OpenCluster, statusOf } from '../hosts/open-cluster.js';
import { bounds } from '../lib/bounds.js';
import { asFalconError, type ErrorCode, FalconError, remoteError } from '../lib/errors.js';
import { waitUntil } from '../lib/time.js';
import { nameOfVm } from './known-vms.js';

/**
 * One row per node, in the order of the configuration. A dead host does not even refuse the connection, so it
 * gets a short timeout if a serving primary cannot reach it either. `except`: a node that is not queried.
 * `deadlineMs`: the limit for every host.
 */
export async function fetchAll(
  cluster: OpenCluster,
  except: string | null = null,
  deadlineMs?: number,
): Promise<StatusRow[]> {
  const rows = new Map<string, StatusRow>();
  const nodes = cluster.config.nodes.filter(({ name }) => name !== except);
  const limits = new Map(nodes.map(({ name }) => [name, new AbortController()] as const));
  const timers: NodeJS.Timeout[] = [];
  const abortAll = (): void => {
    for (const [name, limit] of limits)
      limit.abort(new FalconError('HOST_UNREACHABLE', `${name} has not responded in ${deadlineMs} ms`));
  };
  if (deadlineMs !== undefined) timers.push(setTimeout(abortAll, deadlineMs));
  await Promise.all(
    nodes.map(async ({ name }) => {
      const row = await fetchOne(cluster, name, limits.get(name)!.signal);
      rows.set(name, row);
      // A primary that is still waiting for a member's guest cannot declare that member gone.
      if ('error' in row || !(isServing(row) || row.protection?.outage === 'stopped')) return;
      for (const peer of row.peers) {
        if (isHeard(peer, boundsOf(cluster)) || rows.has(peer.name)) continue;
        const missed = new FalconError(
          'HOST_UNREACHABLE',
          `${peer.name} does not answer, and is unreachable from ${name}`,
        );
        timers.push(setTimeout(() => limits.get(peer.name)?.abort(missed), boundsOf(cluster).missedHostMs));
      }
    }),
  );
  for (const timer of timers) clearTimeout(timer);
  return nodes.map(({ name }) => rows.get(name)!);
}

/**
 * As fetchAll, for a command that needs the primary. It waits out an election, unless no majority runs, and the failover that
 * follows. A primary whose lease has lapsed on a busy host reports a failover too.
 */
export async function fetchElected(cluster: OpenCluster): Promise<StatusRow[]> {
  let rows: StatusRow[] = [];
  const isSettled = async (): Promise<boolean> => {
    rows = await fetchAll(cluster);
    const primary = primaryOf(rows);
    if (primary !== null) return primary.protection?.outage !== 'failover';
    const running = answered(rows).flatMap(({ node, peers }) => [
      node,
      ...peers.filter((peer) => isHeard(peer, boundsOf(cluster))).map(({ name }) => name),
    ]);
    return 2 * new Set(running).size <= cluster.config.nodes.length;
  };
  await waitUntil(isSettled, { timeoutMs: bounds.electionWaitMs, everyMs: boundsOf(cluster).pollMs });
  return rows;
}

/**
 * The primary's status. If the primary cannot be asked from here, that of a member which follows it, with the primary's verdict
 * as `protection`, and its `usage`. null: there is neither.
 */
export async function verdictBearer(
  cluster: OpenCluster,
  rows: readonly StatusRow[],
): Promise<ReplicaStatus | null> {
  const primary = primaryOf(rows);
  const [follower] = answered(rows).sort((a, b) => b.view - a.view);
  if (primary !== null || follower?.primary == null) return primary;
  const { verdict, ...rest } = await cluster
    .host(follower.node)
    .ask('verdict')
    .catch(() => ({ verdict: null }));
  return verdict === null ? null : { ...follower, ...rest, protection: verdict };
}

async function fetchOne(cluster: OpenCluster, name: string, signal: AbortSignal): Promise<StatusRow> {
  try {
    return await statusOf(cluster, name, { signal });
  } catch (error) {
    const { code, message } = asFalconError(error);
    return { node: name, error: { code, message }, ended: await endOf(cluster, name, code) };
  }
}

/** null: it runs, or the reason is unknown. */
async function endOf(cluster: OpenCluster, node: string, code: string): Promise<string | null> {
  if (code === 'HOST_UNREACHABLE') return null;
  try {
    return (await cluster.host(node).fate()).ended;
  } catch {
    return null;
  }
}

/** Errors: VERSION_MISMATCH if a replica runs a release from before the previous one. */
export function refuseOlder(rows: readonly StatusRow[]): void {
  for (const row of rows)
    if ('error' in row && row.error.code === 'VERSION_MISMATCH')
      throw remoteError(row.error.code, row.error.message);
}

/** Errors, if no replica answers: CLUSTER_ELSEWHERE, VERSION_MISMATCH, or DAEMON_UNREACHABLE with the reasons that are known. */
export function refuseSilence(place: ClusterPlace, rows: readonly StatusRow[]): void {
  if (answered(rows).length > 0) return;
  if (!hasMachines(place)) refuseElsewhere(place);
  refuseOlder(rows);
  const reasons = rows.flatMap((row) => endLines(row).map((line) => `; ${line}`));
  throw new FalconError('DAEMON_UNREACHABLE', `no replica of ${nameOfVm(place)} answers${reasons.join('')}`);
}

/** ssh's error; null: its host was reached. */
export function unreachedReason(row: StatusRow): string | null {
  if (!('error' in row) || row.error.code !== 'HOST_UNREACHABLE') return null;
  return remoteError(row.error.code, row.error.message).detail;
}

/** Why a replica is no more or cannot be asked, if that is known. */
export function endLines(row: StatusRow): string[] {
  const unreached = unreachedReason(row);
  if (unreached !== null) return [`${row.node} cannot be asked: ${unreached}`];
  return 'error' in row && row.ended !== null ? [`${row.node} ended: ${row.ended}`] : [];
}

export function answered(rows: readonly StatusRow[]): ReplicaStatus[] {
  return rows.filter((row): row is ReplicaStatus => !('error' in row));
}

/** The primary of the highest view: an old one may not know yet that it is deposed. */
export function primaryOf(rows: readonly StatusRow[]): ReplicaStatus | null {
  const primaries = answered(rows).filter((row) => row.role === 'primary');
  return primaries.sort((a, b) => b.view - a.view)[0] ?? null;
}

/**
 * The primary, for a command about `node`, a backup (null: any). Errors: DAEMON_UNREACHABLE; `refused` if nobody leads
 * now, or `node` does.
 */
export async function primaryOver(
  place: OpenCluster,
  node: string | null,
  refused: 'SYNC_REFUSED' | 'VERIFY_REFUSED',
): Promise<ReplicaStatus> {
  const rows = await fetchElected(place);
  refuseSilence(place, rows);
  const primary = primaryOf(rows);
  if (primary === null) throw new FalconError(refused, 'there is no primary now');
  if (primary.node === node) throw new FalconError(refused, `${node} is the primary`);
  return primary;
}

const primariesMax = 3;

/**
 * Asks the primary, and the next one if it has stopped to lead before it was done: what it had begun is forgotten then.
 * Errors: those of `primaryOver` and of the request.
 */
export async function askPrimary<Result>(
  place: OpenCluster,
  node: string,
  refused: 'SYNC_REFUSED' | 'VERIFY_REFUSED',
  ask: (primary: string) => Promise<Result>,
  say: (text: string) => void,
): Promise<{ readonly primary: string; readonly result: Result }> {
  for (let asked = 1; ; asked++) {
    const { node: primary } = await primaryOver(place, node, refused);
    try {
      return { primary, result: await ask(primary) };
    } catch (error) {
      const { code } = asFalconError(error);
      if ((code !== 'LEADERSHIP_LOST' && code !== 'NOT_PRIMARY') || asked === primariesMax) throw error;
      say(`${primary} is no longer primary; asking the next primary`);
      const another = async (): Promise<boolean> => {
        const next = primaryOf(await fetchAll(place));
        return next !== null && next.node !== primary;
      };
      await waitUntil(another, { timeoutMs: bounds.progressMs, everyMs: boundsOf(place).pollMs });
    }
  }
}

/** Waits for an election to end. Errors: `code` with `detail` if there is no primary then. */
export async function requirePrimary(
  place: OpenCluster,
  code: ErrorCode,
  detail: string,
): Promise<ReplicaStatus> {
  const rows = await fetchElected(place);
  refuseSilence(place, rows);
  const primary = primaryOf(rows);
  if (primary === null) throw new FalconError(code, detail);
  return primary;
}
