/** Which replica a backup reads, and how its disks come to hold every write that the guest has flushed. */
import {
  hasReadyGuest,
  hasRunningGuest,
  isRunning,
  memberIn,
  verdictOf,
} from '../../api/admin/protection.js';
import type { ReplicaStatus, StatusRow } from '../../api/admin/status.js';
import { boundsOf } from '../../api/config/timeouts.js';
import { type OpenCluster, statusOf } from '../../hosts/open-cluster.js';
import { bounds } from '../../lib/bounds.js';
import { FalconError } from '../../lib/errors.js';
import { waitUntil } from '../../lib/time.js';
import { awaitMember } from '../observe/member-wait.js';
import type { Output } from '../output.js';
import { answered, primaryOf } from '../replicas.js';
import { whileReserved } from '../reservation.js';

/** The replica's disks cannot be kept free of checkpoints. The primary's may still do. */
export class SourceLostError extends FalconError {
  constructor(detail: string) {
    super('BACKUP_FAILED', detail);
  }
}

/** One late reply of a busy daemon must not end hours of work. One that has exited still fails at once. */
export const patience = { timeoutMs: bounds.backupReplyMs } as const;

export function patientStatus(place: OpenCluster, node: string): Promise<ReplicaStatus> {
  return statusOf(place, node, patience);
}

/** The primary, whose guest has every flushed write. Errors: BACKUP_REFUSED. */
export function runningPrimary(rows: readonly StatusRow[]): ReplicaStatus {
  const primary = primaryOf(rows);
  if (primary === null)
    throw new FalconError(
      'BACKUP_REFUSED',
      "no primary is reachable from here; --node NODE --no-sync reads a replica's disks as they are",
    );
  const verdict = verdictOf(primary);
  if (!isRunning(verdict))
    throw new FalconError('BACKUP_REFUSED', `the VM is not running (${verdict.outage})`);
  return primary;
}

/** `name`, else a backup that protection does not need, else the primary. Errors: BACKUP_REFUSED. */
export function chooseSource(rows: readonly StatusRow[], name: string | null): ReplicaStatus {
  if (name !== null) {
    const named = answered(rows).find((row) => row.node === name && hasRunningGuest(row));
    if (named === undefined) throw new FalconError('BACKUP_REFUSED', `${name} has no ready guest`);
    return named;
  }
  const primary = runningPrimary(rows);
  const verdict = verdictOf(primary);
  const spares = answered(rows).filter(({ node }) => node !== primary.node && isSpare(primary, node));
  return (
    spares.find(({ node }) => memberIn(verdict, node).standing === 'out-of-sync') ?? spares[0] ?? primary
  );
}

/**
 * `neededFor` alone is not enough: the only backup beside a witness may stop, but cannot do without
 * checkpoints.
 */
function isSpare(primary: ReplicaStatus, node: string): boolean {
  const verdict = verdictOf(primary);
  const member = memberIn(verdict, node);
  const others = verdict.members.filter((one) => one.node !== node && one.node !== primary.node);
  const inSync = others.filter(({ standing }) => standing === 'in-sync').length;
  return hasReadyGuest(member) && member.neededFor === null && inSync >= Math.max(1, verdict.tolerated);
}

/** Runs `read` once `source` has all that `primary` had, and keeps checkpoints off it. `primary` null: without a sync. */
export async function whileCurrent<T>(
  place: OpenCluster,
  source: ReplicaStatus,
  primary: ReplicaStatus | null,
  output: Output,
  read: () => Promise<T>,
): Promise<T> {
  if (source.role === 'primary' && (primary === null || primary.node === source.node)) return read();
  if (primary === null) return whileReserved(place, source, read);
  const { node } = source;
  const { adminSyncMs: timeoutMs, pollMs: everyMs } = boundsOf(place);
  const during = <Result>(step: string, work: Promise<Result>): Promise<Result> =>
    awaitMember(place, { primary: primary.node, node, step }, output, work);
  const sync = (): Promise<unknown> =>
    during(
      `resyncing ${node} before its disks are read`,
      place.host(primary.node).ask('sync', { node }, { timeoutMs }),
    );
  return whileReserved(place, source, async () => {
    const relieved = async (): Promise<boolean> =>
      memberIn(verdictOf(await patientStatus(place, primary.node)), node).neededFor !== 'protection';
    const step = `waiting for another backup to take the place of ${node}`;
    if (!(await during(step, waitUntil(relieved, { timeoutMs, everyMs }))))
      throw new SourceLostError(`${node} is needed to protect the VM; try without --node`);
    await sync();
    return read();
  });
}

/** Its status once no checkpoint is on its way to it. Errors: SourceLostError. */
export async function settledStatus(place: OpenCluster, node: string): Promise<ReplicaStatus> {
  const settled = async (): Promise<boolean> => !receives(await patientStatus(place, node));
  await waitUntil(settled, { timeoutMs: boundsOf(place).adminSlowMs, everyMs: boundsOf(place).pollMs });
  const status = await patientStatus(place, node);
  requireUntouched(status, status);
  return status;
}

/** A checkpoint writes to the disks behind the snapshot's back. Errors: SourceLostError. */
export function requireUntouched({ guest: before }: ReplicaStatus, status: ReplicaStatus): void {
  const { node, guest } = status;
  if (guest.syncOp !== before.syncOp || guest.repairs !== before.repairs || receives(status))
    throw new SourceLostError(`${node} received a checkpoint during the backup`);
  if (!hasRunningGuest({ guest }) || guest.epoch !== before.epoch || guest.pid !== before.pid)
    throw new SourceLostError(`the guest of ${node} stopped during the backup`);
}

function receives({ guest, sync }: ReplicaStatus): boolean {
  return guest.passive === true || sync.active?.role === 'target';
}
