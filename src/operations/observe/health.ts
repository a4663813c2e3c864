/** Whether the VM is protected, why not, and what to run. It words the primary's verdict and judges nothing itself. */
import { refuseElsewhere } from '../../api/host/claim.js';
import type { ClusterPlace } from '../../api/directory/cluster.js';
import { healthStateOf } from '../../api/admin/health.js';
import { lastStartOrStop } from '../../api/admin/events.js';
import type { HealthState } from '../../api/admin/health.js';
import { verdictOf } from '../../api/admin/protection.js';
import type { ReplicaStatus, StatusRow } from '../../api/admin/status.js';
import { weakSettingsOf } from '../../api/config/weak-settings.js';
import { majorityOf } from '../../guest/protection.js';
import type { MemberVerdict, Verdict } from '../../guest/verdict.js';
import { hasMachines } from '../../hosts/open-cluster.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { bounds } from '../../lib/bounds.js';
import { listed } from '../../lib/names.js';
import { oneLine } from '../../lib/one-line.js';
import { falconCommand } from '../../lib/shell.js';
import { answered, endLines, primaryOf, verdictBearer } from '../replicas.js';
import { blockedGuestTexts, pausedGuestText } from './paused-guests.js';
import { deadPathTexts } from './path-text.js';
import { scheduleProblem, verificationText } from './schedule-text.js';
import { slowdownTexts } from './slowdown-text.js';
import { faultsText } from './survival.js';
import { queuedText, resyncText } from './wait-reasons.js';

export interface Health {
  readonly state: HealthState;
  readonly reason: string;
  /** A shell command that repairs the fault or shows more of it, and never discards data. null: there is none. */
  readonly remedy: string | null;
  /** What is wrong with the scheduled backups, as `reason` says too. Absent: nothing. */
  readonly backups?: string;
  /** The settings that switch a guarantee off, as `reason` says too. Absent: none. */
  readonly weakSettings?: readonly string[];
  /** The paths between members that are down, as `reason` says too. Absent: none. */
  readonly deadPaths?: readonly string[];
}

type Member = MemberVerdict<string>;

const notReadyTexts = {
  agent: 'the guest agent does not respond, so backups are only crash-consistent',
  service: 'the guest has not reported that it is ready (vm.ready)',
} as const;

/** Like `UNPROTECTED: h3 is unreachable. Run: falcon up /srv/db --node h3`. */
export function healthLine({ state, reason, remedy }: Health): string {
  return oneLine(`${state}: ${reason}${remedy === null ? '' : `. Run: ${remedy}`}`);
}

/** As `healthOf`. It also asks the hosts of replicas that do not respond. Errors: CLUSTER_ELSEWHERE. */
export async function checkHealth(cluster: OpenCluster, rows: readonly StatusRow[]): Promise<Health> {
  const health = await judge(cluster, rows);
  if (health.state !== 'DOWN' && health.state !== 'STOPPED') return health;
  // The other guests are backups', and of no use without their daemons.
  if (answered(rows).some(({ guest }) => guest.newest === true && guest.state !== 'adopted')) return health;
  const texts = (await Promise.all(rows.map((row) => orphanTexts(cluster, row)))).flat();
  if (texts.length === 0) return health;
  const reason = [health.state === 'DOWN' ? health.reason : 'the VM is paused', ...texts].join('; ');
  return { ...health, state: 'DOWN', reason };
}

async function orphanTexts(cluster: OpenCluster, row: StatusRow): Promise<string[]> {
  if (!('error' in row) || row.error.code !== 'DAEMON_UNREACHABLE') return [];
  const fate = await cluster
    .host(row.node)
    .fate()
    .catch(() => null);
  if (fate?.orphan !== true) return [];
  const why = `it waits for its daemon${fate.ended === null ? '' : `, which has ended: ${fate.ended}`}`;
  return [pausedGuestText(cluster.directory, row.node, why)];
}

async function judge(cluster: OpenCluster, rows: readonly StatusRow[]): Promise<Health> {
  if (answered(rows).length > 0) return healthOf(cluster, rows, await verdictBearer(cluster, rows));
  if (!hasMachines(cluster)) refuseElsewhere(cluster);
  const fates = await Promise.all(rows.map((row) => fateOf(cluster, row)));
  const majority = majorityOf(rows.length);
  // Without a majority nobody serves, whatever has become of the others.
  if (fates.filter((fate) => fate !== 'unknown').length < majority) return healthOf(cluster, rows);
  const remedy = falconCommand('up', cluster.directory);
  if (fates.filter((fate) => fate === 'stopped').length >= majority)
    return { state: 'STOPPED', reason: 'the replicas were stopped', remedy };
  const absent = rows.filter((_row, i) => fates[i] !== 'unknown').map(({ node }) => node);
  const reason =
    absent.length === rows.length ? 'no replica is running' : `${listed(absent)} are not running`;
  return { state: 'DOWN', reason: [reason, ...rows.flatMap(endLines)].join('; '), remedy };
}

/** `rows`: of all replicas. `primary`: as `verdictBearer` has it. */
export function healthOf(place: ClusterPlace, rows: readonly StatusRow[], primary = primaryOf(rows)): Health {
  const [newest] = answered(rows).sort((a, b) => b.view - a.view);
  if (newest === undefined) {
    const errors = rows.flatMap((row) => ('error' in row ? [`${row.node}: ${row.error.code}`] : []));
    const reason = [`no replica responds (${errors.join(', ')})`, ...rows.flatMap(endLines)].join('; ');
    return { state: 'UNKNOWN', reason, remedy: falconCommand('doctor', place.directory) };
  }
  // A primary that serves holds the lease. One that does not may have been deposed without knowing.
  if (primary === null || (primary.view < newest.view && !verdictOf(primary).serving))
    return withoutPrimary(place, rows, newest);
  const verdict = verdictOf(primary);
  const what = place.config.vm.kind === 'none' ? 'the service' : 'the VM';
  const reason = verdict.outage === null ? protectionText(what, verdict) : outageText(what, primary, verdict);
  const elections = electionsText(rows, primary);
  const backups = scheduleProblem(place.directory, rows, primary.schedule);
  const deadPaths = deadPathTexts(answered(rows));
  const weakSettings = weakSettingsOf({
    ...place.config,
    durability: primary.durability,
    output: { ...place.config.output, release: primary.release.mode },
  });
  return {
    state: healthStateOf(verdict),
    reason: [
      reason,
      ...(verdict.outage === null ? [] : diskTexts(verdict)),
      ...blockedGuestTexts(place.directory, rows, verdict),
      verdict.notReady && notReadyTexts[verdict.notReady],
      resyncText(primary),
      ...weakSettings,
      ...deadPaths,
      ...slowdownTexts(answered(rows)),
      queuedText(primary),
      elections,
      backups?.text ?? verificationText(primary.schedule),
    ]
      .filter((part) => part != null)
      .join('; '),
    remedy:
      remedyOf(place, rows, primary) ??
      backups?.remedy ??
      (deadPaths.length === 0 ? null : falconCommand('doctor', place.directory)) ??
      (elections === null ? null : falconCommand('events', place.directory)),
    ...(backups && { backups: backups.text }),
    ...(deadPaths.length > 0 && { deadPaths }),
    ...(weakSettings.length > 0 && { weakSettings }),
  };
}

async function fateOf(cluster: OpenCluster, row: StatusRow): Promise<'stopped' | 'absent' | 'unknown'> {
  if (!('error' in row) || row.error.code !== 'DAEMON_UNREACHABLE') return 'unknown';
  const host = cluster.host(row.node);
  const { running } = await host.fate().catch(() => ({ running: true }));
  if (running) return 'unknown';
  const last = lastStartOrStop(await host.journal().catch(() => []));
  return last?.decision === 'stop' && last.severity === 'corrected' ? 'stopped' : 'absent';
}

function withoutPrimary(place: ClusterPlace, rows: readonly StatusRow[], status: ReplicaStatus): Health {
  const { node, primary } = status;
  const away = verdictOf(status).members.filter(({ standing }) => standing === 'unreachable');
  if (primary !== null && primary !== node && !away.some((member) => member.node === primary)) {
    const cause = `${node} follows the primary ${primary}, which does not respond to this command`;
    const reason = [cause, ...rows.flatMap(endLines)].join('; ');
    return { state: 'UNKNOWN', reason, remedy: falconCommand('doctor', place.directory) };
  }
  const cause = `no host serves: electing a primary needs ${majorityOf(rows.length)} of the ${rows.length} members${because(away)}`;
  const reason = [
    cause,
    ...blockedGuestTexts(place.directory, rows, null),
    ...slowdownTexts(answered(rows)),
  ].join('; ');
  return { state: 'DOWN', reason, remedy: repair(place, rows, away) ?? watch(place) };
}

function protectionText(what: string, verdict: Verdict<string>): string {
  const { tolerated, designed, members } = verdict;
  if (verdict.disksDiffer !== undefined) return `${diskTexts(verdict).join()}${because(members)}`;
  if (members.length === 2) return `${what} has two members, and needs both${because(members)}`;
  if (designed === 0) return `${what} runs on one host only`;
  if (tolerated === 0 && verdict.membershipChanging) return `the membership is changing${because(members)}`;
  if (tolerated === 0) return faultsText(members) || 'no backup is eligible for failover';
  const tolerates = `${what} tolerates ${tolerated} host ${tolerated === 1 ? 'failure' : 'failures'}`;
  return `${tolerates}${tolerated < designed ? ` instead of ${designed}` : ''}${because(concerns(verdict))}`;
}

function diskTexts({ disksDiffer }: Verdict<string>): string[] {
  if (disksDiffer === undefined) return [];
  return [
    `DISKS_DIFFER: a check has found that the disks of ${listed(disksDiffer)} differ from the primary's`,
  ];
}

/** null: there were few. A member that has restarted knows of fewer than the others. */
function electionsText(rows: readonly StatusRow[], { detection }: ReplicaStatus): string | null {
  const count = Math.max(...answered(rows).map((row) => row.detection?.recentElections ?? 0));
  if (count < bounds.electionsRepeated) return null;
  const slowed = detection !== undefined && detection.leaseMs > detection.configuredLeaseMs;
  const lease = slowed ? `, so the lease is now ${detection.leaseMs} ms` : '';
  return `${count} unplanned elections in ${bounds.electionsWindowMs / 60_000} minutes${lease}`;
}

function outageText(what: string, primary: ReplicaStatus, { outage, members }: Verdict<string>): string {
  if (outage === 'stopped')
    return `${what} ${primary.power?.desired === 'down' ? 'was shut down by falcon down, or for its host' : 'powered itself off'}`;
  if (outage === 'held')
    return `output is held until a backup is in sync (output.whenUnprotected)${because(members)}`;
  if (outage === 'booting') return `${what} is starting${because(members)}`;
  if (outage === 'failover') return `a failover is in progress${because(members)}`;
  if (outage === 'stalled') return `${what} hangs, and no backup can take its place${because(members)}`;
  if (outage === 'blocked') {
    const seconds = Math.round((primary.release.waitsMs ?? 0) / 1000);
    return `${what} runs, but its output has waited ${seconds} s for a checkpoint or a commit${because(members)}`;
  }
  if (outage === 'disconnected')
    return `${what} runs, but its host is cut off from the LAN${because(members)}`;
  const names = awaited(primary);
  if (names.length === 0) return `${what} waits for a member with the newest state${because(members)}`;
  return `${what} waits for the newest state, last known on ${listed(names)}`;
}

function remedyOf(place: ClusterPlace, rows: readonly StatusRow[], primary: ReplicaStatus): string | null {
  const verdict = verdictOf(primary);
  const { outage, members } = verdict;
  if (outage === 'stopped') return falconCommand('up', place.directory);
  if (outage === 'booting' || outage === 'failover') return watch(place);
  if (outage === 'blocked') return repair(place, rows, members) ?? watch(place);
  if (outage === null && verdict.disksDiffer !== undefined)
    // It repairs what it can, and otherwise says how to find out whose disk is right.
    return repair(place, rows, concerns(verdict)) ?? falconCommand('verify', place.directory, '--disks');
  if (outage !== 'waiting') return repair(place, rows, concerns(verdict));
  // `falcon boot` would end the wait too, but can lose writes. Status explains that choice.
  const away = members.filter(
    ({ node, standing }) => standing === 'unreachable' && awaited(primary).includes(node),
  );
  return repair(place, rows, away) ?? falconCommand('status', place.directory);
}

/** The command for the worst fault among these members; null: they have none. */
function repair(place: ClusterPlace, rows: readonly StatusRow[], members: readonly Member[]): string | null {
  const command = (verb: string, ...options: string[]): string =>
    falconCommand(verb, place.directory, ...options);
  const first = (...standings: Member['standing'][]): string | undefined =>
    members.find(({ standing }) => standings.includes(standing))?.node;
  const failing = (code: string): string[] =>
    rows
      .filter((row) => 'error' in row && row.error.code === code)
      .map(({ node }) => node)
      .filter((node) => members.some((member) => member.node === node && member.standing === 'unreachable'));
  const down = [...failing('DAEMON_UNREACHABLE'), ...failing('HOST_UNREACHABLE')];
  // One replica alone may not make a majority, so the first must not be waited for.
  const more = down.length > 1 ? ['--no-wait'] : [];
  if (down.length > 0) return down.map((node) => command('up', '--node', node, ...more)).join(' && ');
  if (first('unreachable', 'incompatible') !== undefined) return command('doctor');
  const unready = members.find(({ standing, reason }) => standing === 'faulty' && reason !== undefined);
  // It says what to repair. A hung QEMU is replaced without an operator, or is the last one.
  if (unready !== undefined && unready.reason?.code !== 'QEMU_HUNG') return command('doctor');
  const faulty = first('faulty', 'no-guest');
  if (faulty !== undefined) return command('events', '--node', faulty);
  if (first('syncing') !== undefined) return watch(place);
  const stale = first('out-of-sync');
  return stale === undefined ? null : command('sync', '--node', stale);
}

/** A spare backup of a non-deterministic service is normally out of sync. */
function concerns({ tolerated, designed, members }: Verdict<string>): readonly Member[] {
  return tolerated < designed ? members : members.filter(({ standing }) => standing !== 'out-of-sync');
}

function awaited({ bootWait }: ReplicaStatus): string[] {
  return bootWait?.members.map(({ name }) => name) ?? [];
}

function watch({ directory }: ClusterPlace): string {
  return falconCommand('status', directory, '--watch');
}

function because(members: readonly Member[]): string {
  const faults = faultsText(members);
  return faults === '' ? '' : `; ${faults}`;
}
