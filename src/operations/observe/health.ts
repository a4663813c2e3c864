/** Whether the VM is protected, why not, and what to do. It words the primary's verdict and judges nothing itself. */
import { refuseElsewhere } from '../../api/host/claim.js';
import type { ClusterPlace } from '../../api/directory/cluster.js';
import { type HealthState, healthStateOf } from '../../api/admin/health.js';
import { lastStartOrStop } from '../../api/admin/events.js';
import { verdictOf } from '../../api/admin/protection.js';
import { hasScrubProblem } from '../../api/admin/scrub-status.js';
import type { ReplicaStatus, StatusRow } from '../../api/admin/status.js';
import { weakSettingsOf } from '../../api/config/weak-settings.js';
import { majorityOf } from '../../guest/protection.js';
import { isRunning, type MemberVerdict, type Verdict } from '../../guest/verdict.js';
import { hasMachines, type OpenCluster } from '../../hosts/open-cluster.js';
import { bounds } from '../../lib/bounds.js';
import { sharedHostsText } from '../../lib/host-id.js';
import { listed } from '../../lib/names.js';
import { oneLine } from '../../lib/one-line.js';
import { answered, endLines, primaryOf, verdictBearer } from '../replicas.js';
import { absenceAdvice, exitErrorOf, ignoranceAdvice } from './absence-advice.js';
import { type Advice, checkNetwork, run, type Sighting, watch } from './advice.js';
import { lanAdvice, scrubAdvice, slowdownAdvice, verdictAdvice } from './fault-advice.js';
import { hostTolerance, type HostTolerance } from './host-tolerance.js';
import { blockedGuestTexts, pausedGuestText } from './paused-guests.js';
import { deadPathTexts } from './path-text.js';
import { scheduleProblem, verificationText } from './schedule-text.js';
import { scrubText } from './scrub-text.js';
import { slowdownTexts } from './slowdown-text.js';
import { failbackText, readStandby, type StandbyStatus, standbyText } from './standby.js';
import { storedOrder } from './stored-order.js';
import { concerns, faultsText, leaderOf } from './survival.js';
import { awaitedNames, queuedText, resyncText } from './wait-reasons.js';

export interface Health {
  readonly state: HealthState;
  readonly reason: string;
  /** A shell command that repairs the fault or shows more of it, as `Advice` has it. null: there is none. */
  readonly remedy: string | null;
  /** What a person has to do, before any `remedy`. Absent: nothing. */
  readonly action?: string;
  /** The member whose guest serves clients. Absent: none is known to. */
  readonly servesOn?: string;
  /** What is wrong with the scheduled backups, also given in `reason`. Absent: nothing. */
  readonly backups?: string;
  /** What is wrong with the scrub of the disks, also given in `reason`. Absent: nothing. */
  readonly scrub?: string;
  /** The settings that switch a guarantee off, also given in `reason`. Absent: none. */
  readonly weakSettings?: readonly string[];
  /** The paths between members that are down, also given in `reason`. Absent: none. */
  readonly deadPaths?: readonly string[];
  /** The cluster that has taken this one's repository, also given in `reason`. Absent: none is known to have. */
  readonly replacedBy?: string;
  /** The cluster is a standby, also given in `reason`. Absent: it is none. */
  readonly standby?: StandbyStatus;
}

type Member = MemberVerdict<string>;

const notReadyTexts = {
  agent: 'the guest agent does not respond, so backups are only crash-consistent',
  service: 'the guest has not reported that it is ready (vm.ready)',
} as const;

const pathAction = 'Check the cable, NICs and switch of that path';
const sharedAction = 'Move one of them to a host of its own, with falcon member replace --stop --host';
const electionsAction = 'Relieve or repair the hosts whose heartbeats stop';

/** Like `UNPROTECTED: the VM serves on h1; h3 is unreachable. Run: falcon up /srv/db --node h3`. */
export function healthLine({ state, reason, action, remedy }: Health): string {
  const parts = [`${state}: ${reason}`, action, remedy === null ? undefined : `Run: ${remedy}`];
  return oneLine(parts.filter((part) => part !== undefined).join('. '));
}

function advised(advice: Advice | null): Pick<Health, 'remedy' | 'action'> {
  return { remedy: advice?.command ?? null, ...(advice?.action !== undefined && { action: advice.action }) };
}

/** As `healthOf`. It also asks the hosts of replicas that do not respond. Errors: CLUSTER_ELSEWHERE. */
export async function checkHealth(cluster: OpenCluster, rows: readonly StatusRow[]): Promise<Health> {
  return (await examineHealth(cluster, rows)).health;
}

export interface Examination {
  readonly health: Health;
  /** As `verdictBearer` has it. */
  readonly bearer: ReplicaStatus | null;
  /** The members whose guests wait for their daemons, if the VM may need them. */
  readonly orphans: readonly string[];
}

/** As `checkHealth`, with what it has learned on the way. */
export async function examineHealth(cluster: OpenCluster, rows: readonly StatusRow[]): Promise<Examination> {
  const bearer = await verdictBearer(cluster, rows);
  const health =
    answered(rows).length > 0 ? healthOf(cluster, rows, bearer) : await judgeSilence(cluster, rows);
  const plain = { health, bearer, orphans: [] };
  if (health.state !== 'DOWN' && health.state !== 'STOPPED') return plain;
  // The other guests are backups', and of no use without their daemons.
  if (answered(rows).some(({ guest }) => guest.newest === true && guest.state !== 'adopted')) return plain;
  const texts = await Promise.all(rows.map((row) => orphanTexts(cluster, row)));
  const orphans = rows.filter((_row, i) => texts[i]?.length !== 0).map(({ node }) => node);
  if (orphans.length === 0) return plain;
  const reason = [health.state === 'DOWN' ? health.reason : 'the VM is paused', ...texts.flat()].join('; ');
  return { health: { ...health, state: 'DOWN', reason }, bearer, orphans };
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

async function judgeSilence(cluster: OpenCluster, rows: readonly StatusRow[]): Promise<Health> {
  if (!hasMachines(cluster)) refuseElsewhere(cluster);
  const standby = await readStandby(cluster, rows);
  if (standby !== null) return { state: 'STOPPED', reason: standbyText(standby), remedy: null, standby };
  const fates = await Promise.all(rows.map((row) => fateOf(cluster, row)));
  const majority = majorityOf(rows.length);
  // Without a majority nobody serves, whatever has become of the others.
  if (fates.filter((fate) => fate !== 'unknown').length < majority) return healthOf(cluster, rows);
  const reached = cluster.config.nodes.filter(({ name }) =>
    rows.some((row, i) => row.node === name && fates[i] !== 'unknown'),
  );
  const { successor: replacedBy, target: repository = '' } =
    (await storedOrder(cluster, reached))?.order.tenure ?? {};
  if (replacedBy !== undefined) return replacedHealth(cluster, 'STOPPED', { replacedBy, repository }, false);
  const start = run(cluster, 'up');
  if (fates.filter((fate) => fate === 'stopped').length >= majority)
    return { state: 'STOPPED', reason: 'the replicas were stopped', ...advised(start) };
  const absent = rows.filter((_row, i) => fates[i] !== 'unknown').map(({ node }) => node);
  const reason =
    absent.length === rows.length ? 'no replica is running' : `${listed(absent)} are not running`;
  const causes = rows.some((row) => exitErrorOf(row) !== null) && { action: 'Remove that cause' };
  return {
    state: 'DOWN',
    reason: [reason, ...rows.flatMap(endLines)].join('; '),
    ...advised({ ...causes, ...start }),
  };
}

/** `rows`: of all replicas. `primary`: as `verdictBearer` has it. */
export function healthOf(place: ClusterPlace, rows: readonly StatusRow[], primary = primaryOf(rows)): Health {
  const sighting = { directory: place.directory, config: place.config, rows };
  const [newest] = answered(rows).sort((a, b) => b.view - a.view);
  if (newest === undefined) {
    const errors = rows.flatMap((row) => ('error' in row ? [`${row.node}: ${row.error.code}`] : []));
    const reason = [`no replica responds (${errors.join(', ')})`, ...rows.flatMap(endLines)].join('; ');
    const nodes = rows.map(({ node }) => node);
    return { state: 'UNKNOWN', reason, ...advised(ignoranceAdvice(sighting, nodes)) };
  }
  // A primary that serves holds the lease. One that does not may have been deposed without knowing.
  if (primary === null || (primary.view < newest.view && !verdictOf(primary).serving))
    return withoutPrimary(sighting, newest);
  const verdict = verdictOf(primary);
  if (verdict.isolation?.replacedBy != null) {
    const { replacedBy, repository } = verdict.isolation;
    return replacedHealth(place, healthStateOf(verdict), { replacedBy, repository }, isRunning(verdict));
  }
  const what = place.config.vm.kind === 'none' ? 'the service' : 'the VM';
  const hosts = hostTolerance(place.config, rows, verdict);
  // A trial is judged by its replicas, which its text states.
  const counted = hosts.isTrial ? verdict : { ...verdict, tolerated: hosts.tolerated };
  const reason =
    verdict.outage === null ? protectionText(what, verdict, hosts) : outageText(what, primary, verdict);
  const elections = electionsText(rows, primary);
  const backups = scheduleProblem(place.directory, rows, primary.schedule);
  const scrub = scrubText(primary.disks?.scrub);
  const scrubProblem = verdict.serving && hasScrubProblem(primary.disks?.scrub) ? scrub : null;
  const deadPaths = deadPathTexts(answered(rows));
  const unheard = answered(rows).flatMap(({ node, heardInsteadBy = [] }) =>
    heardInsteadBy.length > 0 ? [node] : [],
  );
  const hasAbsent = verdict.members.some(({ standing }) => standing === 'unreachable');
  const advice =
    verdictAdvice(sighting, primary) ??
    (hosts.shared.length === 0 ? null : { action: sharedAction }) ??
    (backups && { command: backups.remedy }) ??
    (scrubProblem === null ? null : scrubAdvice(sighting, primary)) ??
    (unheard.length === 0 ? null : lanAdvice(listed(unheard))) ??
    (deadPaths.length === 0 ? null : checkNetwork(place, pathAction)) ??
    slowdownAdvice(sighting, 'STORAGE_SLOW') ??
    slowdownAdvice(sighting, 'LINK_SLOW') ??
    (elections === null ? null : { action: electionsAction, ...run(place, 'events') }) ??
    slowdownAdvice(sighting, 'CPU_SHORTAGE');
  const weakSettings = weakSettingsOf({
    ...place.config,
    durability: primary.durability,
    output: { ...place.config.output, release: primary.release.mode },
  });
  return {
    state: healthStateOf(counted),
    reason: [
      verdict.serving && hasAbsent ? `${what} serves on ${leaderOf(primary)}` : null,
      reason,
      hosts.shared.length > 0 ? sharedHostsText(hosts.shared) : null,
      ...(verdict.outage === null ? [] : diskTexts(verdict)),
      ...blockedGuestTexts(place.directory, rows, verdict),
      verdict.notReady && notReadyTexts[verdict.notReady],
      resyncText(primary),
      ...weakSettings,
      ...unheard.map((node) => `${node}'s tap receives no frames for the VM`),
      ...deadPaths,
      ...slowdownTexts(answered(rows)),
      queuedText(primary),
      elections,
      backups?.text ?? verificationText(primary.schedule),
      scrub,
    ]
      .filter((part) => part != null)
      .join('; '),
    ...advised(advice),
    ...(verdict.serving && { servesOn: leaderOf(primary) }),
    ...(backups && { backups: backups.text }),
    ...(scrubProblem !== null && { scrub: scrubProblem }),
    ...(deadPaths.length > 0 && { deadPaths }),
    ...(weakSettings.length > 0 && { weakSettings }),
  };
}

function replacedHealth(
  { directory }: ClusterPlace,
  state: HealthState,
  { replacedBy, repository }: { readonly replacedBy: string; readonly repository: string },
  hasGuest: boolean,
): Health {
  const fate = hasGuest ? 'the guest here runs, cut off from the network' : 'the VM does not boot here';
  const reason = `${replacedBy} has replaced this site and taken its repository, so ${fate}`;
  return { state, reason, action: `To ${failbackText(directory, repository)}`, remedy: null, replacedBy };
}

async function fateOf(cluster: OpenCluster, row: StatusRow): Promise<'stopped' | 'absent' | 'unknown'> {
  if (!('error' in row) || row.error.code !== 'DAEMON_UNREACHABLE') return 'unknown';
  const host = cluster.host(row.node);
  const { running } = await host.fate().catch(() => ({ running: true }));
  if (running) return 'unknown';
  const last = lastStartOrStop(await host.journal().catch(() => []));
  return last?.decision === 'stop' && last.severity === 'corrected' ? 'stopped' : 'absent';
}

function withoutPrimary(sighting: Sighting, status: ReplicaStatus): Health {
  const { directory, rows } = sighting;
  const { node, primary } = status;
  const away = verdictOf(status).members.filter(({ standing }) => standing === 'unreachable');
  if (primary !== null && primary !== node && !away.some((member) => member.node === primary)) {
    const cause = `${node} follows the primary ${primary}, which does not respond to this command`;
    const reason = [cause, ...rows.flatMap(endLines)].join('; ');
    return { state: 'UNKNOWN', reason, ...advised(ignoranceAdvice(sighting, [primary]) ?? watch(sighting)) };
  }
  const cause = `no host serves: electing a primary needs ${majorityOf(rows.length)} of the ${rows.length} members${because(away)}`;
  const reason = [cause, ...blockedGuestTexts(directory, rows, null), ...slowdownTexts(answered(rows))].join(
    '; ',
  );
  const nodes = away.map((member) => member.node);
  return { state: 'DOWN', reason, ...advised(absenceAdvice(sighting, nodes, false) ?? watch(sighting)) };
}

function protectionText(what: string, verdict: Verdict<string>, hosts: HostTolerance): string {
  const { tolerated, designed, members } = verdict;
  if (verdict.disksDiffer !== undefined) return `${diskTexts(verdict).join()}${because(members)}`;
  if (members.length === 2) return `${what} has two members, and needs both${because(members)}`;
  if (designed === 0) return `${what} runs on one host only`;
  if (tolerated === 0 && verdict.membershipChanging) return `the membership is changing${because(members)}`;
  if (tolerated === 0) return faultsText(members) || 'no backup is eligible for failover';
  const [count, unit] = hosts.isTrial ? [tolerated, 'replica'] : [hosts.tolerated, 'host'];
  const tolerates = `${what} tolerates ${count === 0 ? 'no' : count} ${unit} failure${count > 1 ? 's' : ''}`;
  const fewer = count > 0 && count < designed ? ` instead of ${designed}` : '';
  const trial = hosts.isTrial ? ', but one machine holds all replicas' : '';
  return `${tolerates}${fewer}${trial}${because(concerns(verdict))}`;
}

function diskTexts({ disksDiffer }: Verdict<string>): string[] {
  if (disksDiffer === undefined) return [];
  return [
    `DISKS_DIFFER: a check has found that the disks of ${listed(disksDiffer)} differ from the primary's`,
  ];
}

/** null: there were few. A member that has restarted knows of fewer than the others. */
function electionsText(rows: readonly StatusRow[], { detection }: ReplicaStatus): string | null {
  const count = Math.max(...answered(rows).map((row) => row.detection.recentElections));
  if (count < bounds.electionsRepeated) return null;
  const slowed = detection.leaseMs > detection.configuredLeaseMs;
  const lease = slowed ? `, so the lease is now ${detection.leaseMs} ms` : '';
  return `${count} unplanned elections in ${bounds.electionsWindowMs / 60_000} minutes${lease}`;
}

function outageText(what: string, primary: ReplicaStatus, verdict: Verdict<string>): string {
  const { outage, members, isolation } = verdict;
  if (outage === 'stopped')
    return `${what} ${primary.power.desired === 'down' ? 'was shut down by falcon down, or for its host' : 'powered itself off'}`;
  if (isolation !== undefined) return `${what} waits a few seconds for its repository to confirm this site`;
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
  const names = awaitedNames(primary);
  if (names.length === 0) return `${what} waits for a member with the newest state${because(members)}`;
  return `${what} waits for the newest state, last known on ${listed(names)}`;
}

function because(members: readonly Member[]): string {
  const faults = faultsText(members);
  return faults === '' ? '' : `; ${faults}`;
}
