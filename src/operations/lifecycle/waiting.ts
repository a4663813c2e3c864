/** Waits until a cluster serves, or until one replica has rejoined, and reports the progress periodically. */
import type { NodeConfig } from '../../api/config/config.js';
import { hasReadyGuest, hasRunningGuest, memberIn, verdictOf } from '../../api/admin/protection.js';
import type { ReplicaStatus, StatusRow } from '../../api/admin/status.js';
import type { QemuVmConfig } from '../../api/config/vm-config.js';
import { boundsOf } from '../../api/config/timeouts.js';
import { hasMachines, type OpenCluster } from '../../hosts/open-cluster.js';
import { Progress } from '../../lib/progress.js';
import { bounds } from '../../lib/bounds.js';
import { exitCodes, FalconError } from '../../lib/errors.js';
import type { Interrupt } from '../../lib/interrupt.js';
import type { StepStatus } from '../../lib/step-status.js';
import { monotonicMs } from '../../lib/time.js';
import { nameOfVm } from '../known-vms.js';
import { healthLine, healthOf } from '../observe/health.js';
import type { Output } from '../output.js';
import { stpWaitText, BridgeWait } from './bridge-wait.js';
import { portAnswers } from './reach.js';
import { answered, fetchAll, primaryOf } from '../replicas.js';
import { isPoweredOff } from './vm-power.js';
import { bootWaitLines, progressText, syncStatus } from '../observe/wait-reasons.js';

/** What came of waiting. */
export interface Waited {
  readonly text: string;
  readonly code: number;
  readonly rows: readonly StatusRow[];
  /** The VM's port has accepted a connection. */
  readonly connected?: boolean;
}

/** The wait has ended, but the guest may be checking its disks, which can take any time. */
export class StillStartingError extends FalconError {
  readonly reason: string;

  constructor(reason: string) {
    super(
      'START_FAILED',
      `${reason}; the guest keeps running: falcon console shows it, and falcon down stops it`,
    );
    this.reason = reason;
  }
}

/**
 * Waits for an open gate and the initial sync, or until the VM waits for an absent member. Errors:
 * START_FAILED with the reason from the failed daemon's log, INTERRUPTED.
 */
export async function waitForService(
  place: OpenCluster,
  interrupt: Interrupt,
  output: Output,
): Promise<Waited> {
  const { vm } = place.config;
  const limitMs =
    boundsOf(place).primaryWaitMs + (vm.kind === 'qemu' ? vm.readyTimeoutMs + vm.quorumReadyWaitMs : 0);
  let end = monotonicMs() + limitMs;
  let readyAt: number | null = null;
  const progress = new Progress(output, interrupt);
  const bridges = new BridgeWait();
  for (;;) {
    interrupt.check();
    const rows = await fetchAll(place);
    const primary = primaryOf(rows);
    const replaced = replacedWait(place, rows);
    if (replaced !== null) return replaced;
    const blocked = bridges.awaited(rows);
    if (blocked !== null) end = Math.max(end, monotonicMs() + boundsOf(place).primaryWaitMs);
    const open = primary !== null && verdictOf(primary).serving && primary.admitted;
    const byPort = vm.kind === 'qemu' && vm.ready === 'port';
    const booting = open && isBooting(place, rows, primary, readyAt);
    if (open && primary.guest.starting !== true) readyAt ??= monotonicMs();
    const isReady = open && !booting && primary.starting !== true && blocked === null;
    if (isReady && (!byPort || (await portAnswers(place.config)))) {
      const [name, role] = [nameOfVm(place), `${primary.node} is primary`];
      const text =
        vm.kind === 'qemu' && vm.ready === 'started'
          ? `${name} is running: ${role}; falcon console shows whether its guest boots`
          : `${name} serves: ${role}`;
      return { text, code: exitCodes.ok, rows, connected: byPort };
    }
    if (primary?.power.desired === 'stopped')
      return { text: healthLine(healthOf(place, rows)), code: exitCodes.failure, rows };
    const waits = longWait(place, rows);
    if (waits !== null) return waits;
    // The primary limits the wait for a silent member (`timeouts.silentMemberMs`), and the boot follows it.
    if (primary?.bootWait?.bootAt != null && primary.bootWait.members.length > 0)
      end = monotonicMs() + limitMs;
    await failIfOneEnded(place, rows);
    // The VM serves, and the primary limits the wait for the initial sync (`timeouts.initialSyncMs`).
    if (open && primary.starting === true) end = Math.max(end, monotonicMs() + boundsOf(place).primaryWaitMs);
    const isSilent = open && primary.starting !== true && vm.kind === 'qemu';
    const silence = isSilent ? silenceText(vm, booting) : null;
    if (monotonicMs() >= end) {
      const detail = `not serving after ${Math.round(limitMs / 1000)} s: ${silence ?? details(rows)}`;
      const runs = isSilent || primary?.guest.state === 'booting';
      throw runs ? new StillStartingError(detail) : new FalconError('START_FAILED', detail);
    }
    const step =
      booting && isSilent ? `booting the VM on ${primary.node}` : (silence ?? startStatus(primary));
    progress.report(blocked ?? step);
    await interrupt.pause(boundsOf(place).pollMs);
  }
}

/** Another site has replaced this one, so the VM will not serve. */
function replacedWait(place: OpenCluster, rows: readonly StatusRow[]): Waited | null {
  const primary = primaryOf(rows);
  if (primary === null || verdictOf(primary).isolation?.replacedBy == null) return null;
  return { text: healthLine(healthOf(place, rows)), code: exitCodes.refused, rows };
}

/** Whether `vm.ready` has yet to hold. Guests that boot on the backups get `vm.quorumReadyWaitMs` from `readyAt`. */
function isBooting(
  { config: { vm } }: OpenCluster,
  rows: readonly StatusRow[],
  primary: ReplicaStatus,
  readyAt: number | null,
): boolean {
  if (primary.guest.starting === true) return true;
  const isLate = vm.kind !== 'qemu' || monotonicMs() >= (readyAt ?? Infinity) + vm.quorumReadyWaitMs;
  return !isLate && answered(rows).some(({ guest }) => guest.starting === true && guest.syncOp === 0);
}

function silenceText({ port, ready }: QemuVmConfig, booting: boolean): string {
  if (!booting) return `the VM runs, port ${port} does not answer`;
  return `GUEST_NOT_READY: the VM runs, ${ready === 'agent' ? 'its guest agent does not respond' : 'and is not ready'}`;
}

/** Waits until one replica has rejoined. Errors: START_FAILED with what it waits for, INTERRUPTED. */
export async function waitForReplica(
  place: OpenCluster,
  node: NodeConfig,
  interrupt: Interrupt,
  output: Output,
): Promise<Waited> {
  const limitMs = boundsOf(place).primaryWaitMs + boundsOf(place).adminSyncMs;
  const began = monotonicMs();
  let end = began + limitMs;
  const progress = new Progress(output, interrupt);
  const furthest = new Map<string, number>();
  for (;;) {
    interrupt.check();
    const rows = await fetchAll(place);
    const own = rows.filter((row) => row.node === node.name);
    await failIfOneEnded(place, own);
    const replaced = replacedWait(place, rows);
    if (replaced !== null) return replaced;
    const [status] = answered(own);
    const { role, guest, primary } = status ?? {
      role: 'no answer',
      guest: { state: 'none' },
      primary: null,
    };
    const back = status === undefined ? null : rejoined(node, status, primaryOf(rows));
    if (back !== null) return { text: `${node.name} is back: ${back}`, code: exitCodes.ok, rows };
    // The VM may have waited for this very replica, which needs a moment to join.
    const isAwaited = primaryOf(rows)?.bootWait?.members.some(({ name }) => name === node.name) === true;
    const waits = isAwaited && monotonicMs() < began + bounds.guestWaitSaidMs ? null : longWait(place, rows);
    if (waits !== null) return waits;
    if (status !== undefined) failIfRefused(status);
    failIfIncompatible(node.name, primaryOf(rows));
    const now = monotonicMs();
    const isQueued = primaryOf(rows)?.sync.queued?.includes(node.name) === true;
    if (isQueued || resyncAdvances(primaryOf(rows), furthest)) end = now + limitMs;
    const text = `${node.name}: ${role}, primary ${primary ?? 'unknown'}, guest ${guest.state}`;
    const state = `${text}${fillText(rows, node.name)}${overloadText(rows)}`;
    if (now >= end)
      throw new FalconError(
        'START_FAILED',
        `no initial sync after ${Math.round(limitMs / 1000)} s: ${state}`,
      );
    progress.report(syncStatus(primaryOf(rows)) ?? stpWaitText(own) ?? `waiting for ${node.name} to join`);
    await interrupt.pause(boundsOf(place).pollMs);
  }
}

/**
 * Whether the primary's resync has got further than ever. `furthest` keeps the most bytes seen of each
 * member's rounds, so that a resync that keeps starting again does not count. Neither does one that the
 * guest outpaces.
 */
function resyncAdvances(primary: ReplicaStatus | null, furthest: Map<string, number>): boolean {
  const active = primary?.sync.active ?? null;
  if (active === null || active.rounds > bounds.syncRoundsAwaited) return false;
  const round = `${active.peer} ${active.rounds}`;
  const bytes = active.progress?.bytes ?? 0;
  if (bytes <= (furthest.get(round) ?? 0)) return false;
  furthest.set(round, bytes);
  return true;
}

/** Names a resync that does not converge. It may be another member's, which delays all others. */
function overloadText(rows: readonly StatusRow[]): string {
  const active = primaryOf(rows)?.sync.active ?? null;
  if (active === null || active.rounds <= bounds.syncRoundsAwaited) return '';
  return `; the guest writes faster than the link to ${active.peer} carries`;
}

/** How the replica takes part again; null: it does not yet. `primary` is null if it cannot be asked from here. */
function rejoined(node: NodeConfig, own: ReplicaStatus, primary: ReplicaStatus | null): string | null {
  const member = memberIn(verdictOf(primary ?? own), node.name);
  if (own.primary === null || !member.votes) return null;
  if (!node.vm) return 'it votes and stores';
  if (isPoweredOff([primary ?? own])) return 'the VM is stopped';
  if (!hasRunningGuest(own) || !hasReadyGuest(member)) return null;
  return own.guest.syncOp > 0 ? 'its guest is synced' : 'its guest was booted';
}

/** Errors: VERSION_MISMATCH if that keeps it from all others: better known before the next one is started like it. */
function failIfRefused({ node, peers }: ReplicaStatus): void {
  if (peers.some(({ connected }) => connected)) return;
  const other = peers.find(({ trouble }) => trouble?.code === 'VERSION_MISMATCH');
  if (other !== undefined)
    throw new FalconError('VERSION_MISMATCH', `${node} and ${other.name}: ${other.trouble?.detail}`);
}

/** Errors: CPU_MISMATCH: the replica will never be in sync. */
function failIfIncompatible(node: string, primary: ReplicaStatus | null): void {
  const reason = primary === null ? undefined : memberIn(verdictOf(primary), node).reason;
  if (reason?.code === 'CPU_MISMATCH') throw new FalconError(reason.code, reason.detail);
}

/** Errors: START_FAILED if a daemon on this machine has ended. On a machine of its own it is restarted. */
async function failIfOneEnded(place: OpenCluster, rows: readonly StatusRow[]): Promise<void> {
  if (hasMachines(place)) return;
  for (const { node, ...row } of rows) {
    if (!('error' in row)) continue;
    const { running, ended } = await place.host(node).fate();
    if (!running)
      throw new FalconError('START_FAILED', `${node} ended: ${ended ?? 'its log gives no cause'}`);
  }
}

/** The progress of this member's disks during its resync. */
function fillText(rows: readonly StatusRow[], node: string): string {
  const active = primaryOf(rows)?.sync.active ?? null;
  return active?.peer === node ? progressText(active) : '';
}

function startStatus(primary: ReplicaStatus | null): StepStatus {
  if (primary === null) return 'electing a primary';
  if (primary.guest.state === 'booting' && !hasRunningGuest(primary))
    return `booting the VM on ${primary.node}`;
  return syncStatus(primary) ?? 'waiting for the other hosts';
}

function details(rows: readonly StatusRow[]): string {
  const primary = primaryOf(rows);
  const head =
    primary === null
      ? 'no primary yet'
      : `${primary.node} is primary of view ${primary.view}, gate ${primary.gate}, input ${primary.admitted ? 'admitted' : 'waits for guests'}`;
  const guests = answered(rows).map(({ node, guest }) => `${node} ${guest.state}${fillText(rows, node)}`);
  return `${head}; guests: ${guests.length === 0 ? 'no replica answers' : guests.join(', ')}`;
}

/**
 * The VM waits for members that may have its last consistent guest. Only an operator can end that wait, which
 * needs running replicas, so they are left as they are.
 */
function longWait(place: OpenCluster, rows: readonly StatusRow[]): Waited | null {
  const { directory } = place;
  const primary = primaryOf(rows);
  const isBlocked = ({ guest, uptimeMs }: ReplicaStatus): boolean =>
    guest.waitsFor !== undefined && uptimeMs >= boundsOf(place).primaryWaitMs;
  if (answered(rows).some(isBlocked) && primary !== null && verdictOf(primary).outage === 'waiting')
    return { text: healthLine(healthOf(place, rows)), code: exitCodes.timeout, rows };
  const wait = primary?.bootWait ?? null;
  if (primary === null || wait === null || wait.members.length === 0 || wait.bootAt !== null) return null;
  if (Date.now() - Date.parse(wait.since) < bounds.guestWaitSaidMs) return null;
  return { text: bootWaitLines(directory, primary).join('\n').trim(), code: exitCodes.timeout, rows };
}
