/**
 * How a `returning` backup rejoins the in-sync set without delaying clients. Such a backup is behind because
 * output was released without it.
 */
import type { Milliseconds, NodeId } from '../consensus/types.js';
import { hasMember } from '../guest/in-sync.js';
import { bounds } from '../lib/bounds.js';
import type { Returning } from './backup.js';
import { candidatesOf } from './commit.js';
import { isSlow, lagOf } from './lag.js';
import type { BackupsFacts } from './types.js';

export interface Need {
  /** Too few other backups are in sync, so this one is needed now. */
  readonly urgent: boolean;
  /** The data plane has applied the newest output commit rule, so its progress figures refer to that rule. */
  readonly current: boolean;
  /** When this backup last had no lag. */
  readonly caughtUpAt: Milliseconds;
}

type Step = 'abort' | 'defer' | 'expect' | 'rejoin' | null;

function mayCatchUp(peer: NodeId, facts: BackupsFacts): boolean {
  return (
    candidatesOf(facts).includes(peer) &&
    facts.plan.healthy.includes(peer) &&
    !facts.lackInput.includes(peer) &&
    !facts.peers.some(({ node, reserved }) => node === peer && reserved) &&
    !facts.sessions.some((one) => one.peer === peer)
  );
}

/**
 * A backup that keeps up rejoins in two steps. First output waits for it again (`expect`). It is then in sync
 * as soon as it covers all released output (`rejoin`).
 */
function stepTowardRejoin(backup: Returning, coversAll: boolean, need: Need, { now }: BackupsFacts): Step {
  if (backup.awaited) return need.current && coversAll ? 'rejoin' : null;
  return need.urgent || now >= backup.dueAt ? 'expect' : null;
}

function stepOfPassive(peer: NodeId, backup: Returning, need: Need, facts: BackupsFacts): Step {
  const { fed, current } = facts.progress.stream;
  if (!hasMember(fed, peer)) return 'abort';
  const mayDelayOutput = isSlow(lagOf(peer, facts)) || !facts.plan.healthy.includes(peer);
  if (!candidatesOf(facts).includes(peer) || (mayDelayOutput && !need.urgent)) return 'defer';
  return stepTowardRejoin(backup, hasMember(current, peer), need, facts);
}

function stepOfActive(peer: NodeId, backup: Returning, need: Need, facts: BackupsFacts): Step {
  const { fed, current } = facts.progress.backlog;
  const { since, at } = backup.loaded;
  if (!mayCatchUp(peer, facts)) return 'abort';
  if (!need.current) return null;
  if (!hasMember(fed, peer)) return 'abort';
  const hasSameGuest = facts.peers.some(
    ({ node, upToDate, syncOp }) => node === peer && upToDate && syncOp === since,
  );
  const isOverdue = backup.awaited && facts.now - backup.dueAt > bounds.comparedLateMs;
  if (isOverdue && !hasMember(current, peer)) return 'abort';
  if (hasSameGuest && !isSlow(lagOf(peer, facts)))
    return stepTowardRejoin(backup, hasMember(current, peer), need, facts);
  if (need.urgent) return facts.now - at > bounds.comparedLateMs ? 'abort' : 'defer';
  // A resync gains nothing for a backup that catches up again and again.
  const behindSince = hasSameGuest ? Math.max(at, need.caughtUpAt) : at;
  return facts.now - behindSince > bounds.outputHealWaitMaxMs ? 'abort' : 'defer';
}

/** Returns the transition that is due for a backup that is catching up, or null if none is. */
export function stepOfReturning(peer: NodeId, backup: Returning, need: Need, facts: BackupsFacts): Step {
  return (backup.loaded.kind === 'passive' ? stepOfPassive : stepOfActive)(peer, backup, need, facts);
}
