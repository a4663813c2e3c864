/**
 * Leadership transfer: hold input, wait until the target has acknowledged the entire log, relinquish the
 * lease, and send TimeoutNow.
 *
 * Before TimeoutNow is sent, no other member knows of the transfer, so aborting it simply reclaims the lease.
 *
 * Afterwards that is unsafe. The target may receive the message late and be elected by voters that waive the
 * lease rule, although they have just acknowledged a new heartbeat of this primary. The reclaimed lease and
 * the target's lease would then overlap. So this view's lease stays relinquished. To abort, the primary
 * itself campaigns in the next view, with `handover`. The target may campaign in the same view, and at most
 * one of them wins.
 */
import { assert } from '../lib/assert.js';
import { finishTransfer, requestPromise, send, type State, voteStorageMs } from './state.js';
import type { Event, NodeId } from './types.js';

/** Why `node` cannot be the target; null: it can. */
function targetRefusal(s: State, node: NodeId, needsGuest: boolean): string | null {
  if (node === s.options.self) return 'it is the primary already';
  const peer = s.peers.get(node);
  if (peer === undefined) return `replica ${node} is not a member`;
  if (!s.isVoter(node)) return `replica ${node} does not vote`;
  if (s.isWitness(node)) return `replica ${node} is a witness`;
  if (peer.link === 'down') return `replica ${node} is not connected`;
  if (peer.stage !== 'following') return `replica ${node} does not follow`;
  if (needsGuest && !peer.guestEligible) return `replica ${node} has no consistent guest`;
  return null;
}

/** The caught-up follower with the highest acknowledged op. Those with an eligible guest come first. */
function bestTarget(s: State, needsGuest: boolean): NodeId | null {
  let best: NodeId | null = null;
  for (const [node, peer] of s.peers) {
    if (targetRefusal(s, node, needsGuest) !== null || peer.ackedOp < peer.caughtUpOp) continue;
    const than = best === null ? null : s.peer(best);
    if (than === null || Number(peer.guestEligible) > Number(than.guestEligible)) best = node;
    else if (peer.guestEligible === than.guestEligible && peer.ackedOp > than.ackedOp) best = node;
  }
  return best;
}

export function onTransfer(s: State, event: Extract<Event, { type: 'transfer' }>): void {
  const refuse = (reason: string): void => {
    s.out.push({ type: 'transfer-result', ok: false, to: event.to, reason });
  };
  if (s.role !== 'primary') return refuse('not the primary');
  if (s.ownTail === null) return refuse('the view has not begun yet');
  if (s.transfer !== null) return refuse(`a transfer to replica ${s.transfer.to} is under way`);
  const to = event.to ?? bestTarget(s, true);
  if (to === null) return refuse('no backup with a consistent guest has caught up');
  const reason = targetRefusal(s, to, true);
  if (reason !== null) return refuse(reason);
  begin(s, to, false);
}

/**
 * A primary without an eligible guest hands over as soon as a follower has one. A witness hands over to any
 * follower that can run the VM. If no member has a guest, the primary stays, and the engine boots the guests.
 */
export function considerHandOver(s: State): void {
  if (s.role !== 'primary' || s.ownTail === null || s.transfer !== null) return;
  const witness = s.isWitness(s.options.self);
  if (s.guestEligible && !witness) return;
  if (s.handOver.deadline !== null && !s.handOver.due(s.now)) return;
  const to = bestTarget(s, !witness);
  if (to !== null) begin(s, to, true);
}

function begin(s: State, to: NodeId, automatic: boolean): void {
  assert(s.transfer === null && !s.inputHeld, 'a transfer left something behind');
  s.transfer = {
    view: s.hard.view,
    to,
    automatic,
    phase: 'holding',
    lastOp: s.lastOp,
    deadline: s.now + s.options.electionTimeoutMaxMs * s.handOver.backOffFactor() + 2 * voteStorageMs(s, to),
    sendAt: s.now,
  };
  s.inputHeld = true;
  s.inputHeldAnswersDue++;
  s.out.push({ type: 'hold-input', view: s.hard.view });
}

export function onInputHeld(s: State, event: Extract<Event, { type: 'input-held' }>): void {
  if (s.role !== 'primary' || event.view !== s.hard.view) return;
  assert(s.inputHeldAnswersDue > 0, 'input-held without hold-input');
  s.inputHeldAnswersDue--;
  const transfer = s.transfer;
  // The completion of an aborted attempt does not apply to this one.
  if (transfer === null || transfer.phase !== 'holding' || s.inputHeldAnswersDue > 0) return;
  transfer.phase = 'catching-up';
  transfer.lastOp = event.lastOp;
  surrenderIfCaughtUp(s);
}

/**
 * Rule "acknowledged, not sent": the target must have acknowledged the entire log, including entries appended
 * meanwhile.
 */
export function surrenderIfCaughtUp(s: State): void {
  const transfer = s.transfer;
  if (transfer === null || transfer.phase !== 'catching-up') return;
  assert(s.role === 'primary' && s.inputHeld, 'catching up without holding input');
  transfer.lastOp = Math.max(transfer.lastOp, s.lastOp);
  if (s.peer(transfer.to).ackedOp < transfer.lastOp) return;
  transfer.phase = 'surrendering';
  s.surrenderedAnswersDue++;
  s.out.push({ type: 'surrender', view: s.hard.view });
}

export function onSurrendered(s: State, event: Extract<Event, { type: 'surrendered' }>): void {
  if (s.role !== 'primary' || event.view !== s.hard.view) return;
  assert(s.surrenderedAnswersDue > 0, 'surrendered without surrender');
  s.surrenderedAnswersDue--;
  const transfer = s.transfer;
  if (transfer === null || transfer.phase !== 'surrendering' || s.surrenderedAnswersDue > 0) return;
  transfer.phase = 'handed';
  // No member serves now. If the target has not won by this deadline, this replica campaigns before the other
  // backups time out.
  const waitMs =
    (s.options.electionTimeoutMinMs / 2) * s.handOver.backOffFactor() + voteStorageMs(s, transfer.to);
  transfer.deadline = Math.min(transfer.deadline, s.now + waitMs);
  s.leaseEndsAt = null;
  sendTimeoutNow(s);
}

function sendTimeoutNow(s: State): void {
  const transfer = s.transfer;
  assert(
    transfer !== null && transfer.phase === 'handed' && s.role === 'primary',
    'TimeoutNow with the lease still held',
  );
  transfer.sendAt = s.now + s.options.retryMs;
  send(s, transfer.to, {
    type: 'timeout-now',
    view: transfer.view,
    last: { view: transfer.view, op: transfer.lastOp },
  });
}

export function transferTick(s: State): void {
  const transfer = s.transfer;
  if (transfer === null) return;
  if (s.now >= transfer.deadline)
    abandonTransfer(
      s,
      transfer.phase === 'handed'
        ? 'the target has not taken over'
        : 'not finished within an election timeout',
    );
  else if (transfer.phase === 'handed' && s.role === 'primary' && s.now >= transfer.sendAt) sendTimeoutNow(s);
}

/** The target's connection, stream or guest is gone. */
export function targetLost(s: State, node: NodeId, reason: string): void {
  if (s.transfer !== null && s.transfer.to === node) abandonTransfer(s, reason);
}

/** Aborts the transfer. The head of this file explains why the phase matters. */
export function abandonTransfer(s: State, reason: string): void {
  const transfer = s.transfer;
  assert(transfer !== null, 'no transfer to abandon');
  finishTransfer(s, false, reason);
  if (s.role !== 'primary') return;
  assert(s.hard.view === transfer.view && s.inputHeld, 'a transfer of another view');
  if (transfer.phase === 'handed') {
    requestPromise(s, transfer.view + 1, { kind: 'stand', handover: true }, `transfer abandoned: ${reason}`);
    return;
  }
  if (transfer.phase === 'surrendering') {
    s.leaseGraceFrom = s.now;
    s.out.push({ type: 'reclaim', view: transfer.view });
  }
  s.inputHeld = false;
  s.out.push({ type: 'release-input', view: transfer.view });
}

/** The primary of a later view is known, which decides the transfer's result. */
export function settleTransfer(s: State): void {
  const transfer = s.transfer;
  if (transfer === null || s.hard.view <= transfer.view) return;
  assert(transfer.phase === 'handed' && s.primary !== null, 'a transfer outlived its view');
  const ok = s.primary === transfer.to;
  finishTransfer(
    s,
    ok,
    ok
      ? `replica ${transfer.to} leads view ${s.hard.view}`
      : `replica ${s.primary} leads view ${s.hard.view}`,
  );
}
