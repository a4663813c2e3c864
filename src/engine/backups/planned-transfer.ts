/**
 * Prepares an operator's leadership transfer. With a non-deterministic service, a backup is out of sync or in
 * the middle of a checkpoint most of the time. So the target first gets a checkpoint, and no further
 * checkpoint begins until the target leads.
 */
import type { Milliseconds, NodeId } from '../../consensus/types.js';
import { bounds } from '../../lib/bounds.js';
import type { TransferOutcome } from '../members/handover.js';
import type { Survey } from '../vm/roster.js';
import type { SessionDriver } from '../sessions/driver.js';

interface Plan {
  readonly to: NodeId | null;
  readonly begin: () => void;
  until: Milliseconds | null;
  /**
   * When the target was last seen loading a checkpoint. The log entry that adds it to the in-sync set follows
   * shortly after.
   */
  loadsAt: Milliseconds;
}

export class PlannedTransfer {
  private readonly transfer: Pick<SessionDriver, 'sessions' | 'queue' | 'ask'>;
  private plan: Plan | null = null;

  constructor(transfer: Pick<SessionDriver, 'sessions' | 'queue' | 'ask'>) {
    this.transfer = transfer;
  }

  /**
   * Plans a transfer to `to`; null: to any member. `handOver` is called once the target is ready, or once it
   * is clear that it will not be. In that case `handOver` supplies the reason for the refusal.
   */
  ask(to: NodeId | null, handOver: () => Promise<TransferOutcome>): Promise<TransferOutcome> {
    if (this.plan !== null)
      return Promise.resolve({ ok: false, to, reason: 'a transfer is under way', code: 'TRANSFER_REFUSED' });
    return new Promise((resolve) => {
      this.plan = { to, begin: () => resolve(handOver()), until: null, loadsAt: -Infinity };
    });
  }

  /**
   * Advances the planned transfer, and returns whether new checkpoints must wait.
   * `checkpoints`: this replica can bring a member into the in-sync set.
   * `proposed`: the in-sync set that has been proposed, and may be committed at any moment.
   */
  tick(
    now: Milliseconds,
    { others }: Survey,
    checkpoints: boolean,
    proposed: readonly NodeId[] | null,
  ): boolean {
    const { plan, transfer } = this;
    if (plan === null) return false;
    plan.until ??= now + bounds.handoverSyncMs;
    const phaseOf = (node: NodeId): string | undefined =>
      transfer.sessions.find(({ peer }) => peer === node)?.phase;
    const targets = others.filter(
      ({ node, report }) =>
        (plan.to ?? node) === node &&
        report?.faults.length === 0 &&
        (report.phase === 'running' || phaseOf(node) !== undefined),
    );
    const ready = targets.some(({ node, rank }) => rank === 'eligible' && phaseOf(node) === undefined);
    // Wait while the proposed in-sync set lacks a target: its commit would abort the transfer.
    const mayLeave =
      proposed !== null && targets.some(({ node, rank }) => rank === 'eligible' && !proposed.includes(node));
    if (checkpoints && mayLeave && now < plan.until) return false;
    if (ready || !checkpoints || targets.length === 0 || now >= plan.until) {
      this.plan = null;
      plan.begin();
      return false;
    }
    if (targets.some(({ node }) => phaseOf(node) === 'confirming')) plan.loadsAt = now;
    if (now - plan.loadsAt < bounds.comparedLateMs) return true;
    if (targets.every(({ node }) => !transfer.queue.requests.has(node)))
      transfer.ask(targets[0]!.node, 'handover');
    return false;
  }
}
