/** The planned stop of one replica, while the others keep the VM running. */
import { refuseElsewhere } from '../../api/host/claim.js';
import { endOrphan } from '../../api/host/end-orphan.js';
import { findDaemon } from '../../api/host/lifecycle.js';
import type { NodeConfig } from '../../api/config/config.js';
import { memberIn, verdictOf } from '../../api/admin/protection.js';
import type { ReplicaStatus } from '../../api/admin/status.js';
import { boundsOf } from '../../api/config/timeouts.js';
import type { MemberVerdict, Verdict } from '../../guest/verdict.js';
import { hasMachines, type OpenCluster } from '../../hosts/open-cluster.js';
import type { StopCondition } from '../../hosts/stop-condition.js';
import { hasLiveGuest, isFresh } from '../../hosts/stop-guard.js';
import { bounds } from '../../lib/bounds.js';
import { asFalconError, FalconError } from '../../lib/errors.js';
import type { Interrupt } from '../../lib/interrupt.js';
import { monotonicMs, sleep } from '../../lib/time.js';
import type { Output } from '../output.js';
import { answered, fetchAll, fetchElected, primaryOf } from '../replicas.js';
import { whileReserved } from '../reservation.js';
import { faultsText } from '../observe/survival.js';
import { transferLeadership } from './transfer-leader.js';

/** Why a replica cannot stop yet, and how long that may take to pass. */
const obstacles = {
  quorum: { wait: 'adminSlowMs', text: 'the other members would be no majority' },
  state: { wait: 'adminTransferMs', text: 'no other member is in sync' },
  protection: { wait: 'adminSyncMs', text: 'no other backup is in sync yet' },
  handover: { wait: 'adminTransferMs', text: 'no other member has become primary' },
} as const;

type Obstacle = keyof typeof obstacles;

/** Returns whether it ran. Errors: STOP_REFUSED if the VM needs it, those of a leadership transfer; the replica runs on then. */
export async function stopReplica(place: OpenCluster, node: NodeConfig, output: Output): Promise<boolean> {
  // Each host knows what it runs, and from where.
  if (!hasMachines(place)) refuseElsewhere(place);
  const ran = await place.host(node.name).stop(await untilSpare(place, node.name, output));
  output.out(ran ? `stopped ${node.name}` : `${node.name} was not running`);
  return ran;
}

/** As `letGo`, for a replica in any state. */
export async function untilSpare(
  place: OpenCluster,
  node: string,
  output: Output,
  interrupt?: Interrupt,
): Promise<StopCondition> {
  const rows = answered(await fetchElected(place));
  const status = rows.find((row) => row.node === node);
  if (status !== undefined && (primaryOf(rows) !== null || status.primary !== null))
    return letGo(place, status, output, interrupt);
  return judgeCutOff(place, node);
}

/**
 * Moves leadership and protection to other members. The caller stops the replica at once, while its reservation lasts, and
 * under the condition that this returns. Errors: STOP_REFUSED, INTERRUPTED, those of a leadership transfer.
 */
export async function letGo(
  place: OpenCluster,
  replica: ReplicaStatus,
  output: Output,
  interrupt?: Interrupt,
): Promise<StopCondition> {
  if (replica.role === 'primary' && !(await handOver(place, replica, output))) return { when: 'spare' };
  const { standing } = await whileReserved(place, replica, () =>
    untilUnneeded(place, replica.node, output, interrupt),
  );
  return standing === 'unreachable' ? judgeCutOff(place, replica.node) : { when: 'spare' };
}

/** Returns false if the VM is stopped and has no use for a handover. */
async function handOver(place: OpenCluster, primary: ReplicaStatus, output: Output): Promise<boolean> {
  const { node } = primary;
  const verdict = verdictOf(primary);
  if (memberIn(verdict, node).neededFor === 'quorum') throw refusal(node, 'quorum', verdict);
  try {
    await transferLeadership(place, null, node, output);
  } catch (error) {
    if (asFalconError(error).code === 'TRANSFER_REFUSED' && verdict.outage === 'stopped') return false;
    throw error;
  }
  output.out(`${node} has transferred leadership`);
  return true;
}

async function untilUnneeded(
  place: OpenCluster,
  node: string,
  output: Output,
  interrupt?: Interrupt,
): Promise<MemberVerdict<string>> {
  const began = monotonicMs();
  let nextReport = began + bounds.progressMs;
  for (;;) {
    interrupt?.check();
    const rows = answered(await fetchAll(place));
    // Hosts need not reach each other by ssh, so the replica itself may be the only one to ask.
    const judge = primaryOf(rows) ?? rows.find((row) => row.node === node);
    if (judge === undefined) throw new FalconError('STOP_REFUSED', `neither ${node} nor a primary answers`);
    const verdict = verdictOf(judge);
    const electing = judge.role !== 'primary' && rows.some((row) => row.node === judge.primary);
    const unsettled =
      electing || judge.primary === null || judge.primary === node || verdict.outage === 'failover';
    const obstacle = memberIn(verdict, node).neededFor ?? (unsettled ? 'handover' : null);
    if (obstacle === null) return memberIn(verdict, node);
    const now = monotonicMs();
    if (now - began >= bounds[obstacles[obstacle].wait]) throw refusal(node, obstacle, verdict);
    if (now >= nextReport) {
      output.say(`waiting to stop ${node}: ${obstacles[obstacle].text}`);
      nextReport = now + bounds.progressMs;
    }
    await sleep(boundsOf(place).pollMs);
  }
}

function refusal(node: string, obstacle: Obstacle, { members }: Verdict<string>): FalconError {
  const faults = faultsText(members.filter((member) => member.node !== node));
  const why = faults === '' ? '' : ` (${faults})`;
  return new FalconError(
    'STOP_REFUSED',
    `${node} keeps running: ${obstacles[obstacle].text}${why}; falcon down stops all`,
  );
}

/**
 * For a replica that does not answer, or is in contact with no primary. It may still have the VM's only guest.
 * Errors: STOP_REFUSED, HOST_UNREACHABLE.
 */
async function judgeCutOff(place: OpenCluster, node: string): Promise<StopCondition> {
  const { running, orphan = false, at } = await place.host(node).fate();
  const condition = { when: 'spare', judgedAfter: at } as const;
  if (!running && !orphan) return condition;
  const rows = answered(await fetchAll(place));
  const [primary, own] = [primaryOf(rows), rows.find((row) => row.node === node)];
  if (primary !== null) {
    const verdict = verdictOf(primary);
    const settled = verdict.outage !== 'waiting' && verdict.outage !== 'failover';
    if (settled && memberIn(verdict, node).neededFor === null) return condition;
  }
  if (own !== undefined && !hasLiveGuest(own)) return condition;
  const what =
    own !== undefined
      ? 'has a guest that may be the newest state'
      : running
        ? 'runs and does not answer'
        : 'has a guest that waits for its daemon';
  throw new FalconError(
    'STOP_REFUSED',
    `${node} ${what}, and the others are not known to serve without it; falcon down --force stops all`,
  );
}

/** Ends the guest that a daemon on this machine has left, if the VM serves elsewhere. Errors: STOP_FAILED. */
export async function endStaleGuest(place: OpenCluster, node: string): Promise<void> {
  const { orphan, at } = await place.host(node).fate();
  if (orphan !== true) return;
  const primary = primaryOf(await fetchAll(place, node));
  if (primary === null || !verdictOf(primary).serving) return;
  // A daemon may have adopted it meanwhile.
  if (isFresh(at) && findDaemon(place.directory, node) === null)
    await endOrphan(place, node, { cause: 'stale', view: primary.view });
}
