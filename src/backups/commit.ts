/**
 * Why output waits, with `output.release: compared` or `synchronised`.
 *
 * A frame leaves when every backup of the rule covers it: it has produced the same bytes, or holds a checkpoint that was taken
 * after the frame. The data plane applies that to each frame (native/plane/output/output_commit.h). So output waits because
 *
 *   1. this primary has not committed an in-sync set yet;
 *   2. a backup of the rule does not cover it yet (`ruleOf`);
 *   3. that backup lags (`whyLagging`), and no set without it is committed yet; or
 *   4. no such set can be proposed, since too few others are in sync (`maySettle`). A resync is under way then.
 */
import type { Milliseconds, NodeId } from '../consensus/types.js';
import { hasMember } from '../guest/in-sync.js';
import { assert } from '../lib/assert.js';
import { bounds } from '../lib/bounds.js';
import type { Relied } from '../ports/data-plane.js';
import { incomingOf, isAwaited } from './backup.js';
import type { Backup, Member } from './backup.js';
import { isSlow, lagOf } from './lag.js';
import type { BackupsFacts, Rule } from './types.js';

type Backups = ReadonlyMap<NodeId, Backup>;

function reliedOn(peer: NodeId, backup: Backup): Relied[] {
  if (backup.state === 'out' || !isAwaited(backup)) return [];
  const { since, covered } =
    backup.state === 'joining' ? backup.incoming : (incomingOf(backup) ?? backup.loaded);
  return [{ peer, since, covered }];
}

/** `named`: the backups of every set that this primary has proposed, from its last committed one on; null: none is committed. */
export function ruleOf(backups: Backups, named: readonly NodeId[] | null): Rule {
  if (named === null) return { alone: false, relied: [] };
  const relied = [...backups].flatMap(([peer, backup]) => reliedOn(peer, backup));
  for (const peer of named)
    assert(
      relied.some((one) => one.peer === peer),
      `output waits for ${peer}, whom an in-sync set names`,
    );
  return { alone: relied.length === 0, relied };
}

export function isSameRule(one: Rule, other: Rule): boolean {
  const isInOther = ({ peer, since, covered }: Relied): boolean =>
    other.relied.some((its) => its.peer === peer && its.since === since && its.covered === covered);
  return (
    one.alone === other.alone && one.relied.length === other.relied.length && one.relied.every(isInOther)
  );
}

export function heldMs({ now, progress }: BackupsFacts): Milliseconds {
  return now - (progress.heldSince ?? now);
}

/** It catches up by itself, and needs no resync. */
export function catchesUp(peer: NodeId, backup: Backup, { progress }: BackupsFacts): boolean {
  if (backup.state === 'out' || backup.state === 'joining') return false;
  if (backup.loaded.kind === 'passive') return hasMember(progress.stream.fed, peer);
  return backup.state === 'returning';
}

export interface Evidence {
  /** The data plane's progress refers to the newest rule. */
  readonly current: boolean;
  readonly reachableAt: Milliseconds;
  /** Enough others are in sync. */
  readonly spare: boolean;
}

/** Why the next set should not name this member; null: it should. */
export function whyLagging(
  peer: NodeId,
  member: Member,
  evidence: Evidence,
  facts: BackupsFacts,
): string | null {
  const { now, progress, sessions, plan } = facts;
  const { since, kind, at } = member.loaded;
  if (plan.spared.includes(peer)) return 'it is reserved for other work';
  if (kind !== 'active' && !catchesUp(peer, member, facts)) return 'it has left the checkpoint stream';
  if (kind === 'active' && evidence.current && hasMember(progress.heldDiffering, peer))
    return "its guest's output differs";
  // A guest that has just been loaded has yet to produce what was held meanwhile.
  const graceMs = evidence.spare ? bounds.streamLateMs : bounds.comparedLateMs;
  const isNew = kind === 'active' && member.incoming === null && now - at <= graceMs;
  if (isSlow(lagOf(peer, facts)) && !isNew) return 'it is slow';
  const report = facts.peers.find(({ node }) => node === peer);
  // A reconnect changes nothing about the guest.
  if (report?.reachable !== true) {
    const patienceMs = progress.heldSince === null ? bounds.releaseAloneMs : bounds.comparedAwayMs;
    return now - Math.max(evidence.reachableAt, at) <= patienceMs ? null : 'it is unreachable';
  }
  // Reports from before its resync may still arrive.
  if (now - at <= bounds.comparedLateMs) return null;
  if (sessions.some((one) => one.peer === peer) && !report.whole) return 'it is being resynced';
  return report.whole && report.syncOp === since ? null : 'it has another guest, or none';
}

/** Backups that have a guest, and that no other work reserves. */
export function candidatesOf({ peers, plan }: BackupsFacts): NodeId[] {
  return peers
    .filter(({ node, reachable, ready }) => reachable && ready && !plan.spared.includes(node))
    .map(({ node }) => node);
}

/** How many backups a set should name. */
export function neededOf(facts: BackupsFacts): number {
  return Math.max(facts.plan.least, Math.min(facts.wanted, Math.max(candidatesOf(facts).length, 1)));
}

export function hasWaitedLong(facts: BackupsFacts): boolean {
  // Without another guest there is no resync to wait for.
  return heldMs(facts) > (candidatesOf(facts).length === 0 ? bounds.comparedLateMs : bounds.releaseAloneMs);
}

/** Every backup that could join the set has all its memory compared first, which takes seconds for each GiB. */
export function isWaitFutile(backups: Backups, facts: BackupsFacts): boolean {
  const missing = candidatesOf(facts).filter((peer) => backups.get(peer)?.state !== 'in-sync');
  const comparesAll = (peer: NodeId): boolean =>
    facts.sessions.some((one) => one.peer === peer && one.comparesAll);
  return isSlow(heldMs(facts)) && missing.length > 0 && missing.every(comparesAll);
}

/** Whether a set of `inSync` backups will do. Fewer than are needed do only after failures, and never fewer than `plan.least`. */
export function maySettle(
  inSync: number,
  backups: Backups,
  needsNoWait: boolean,
  facts: BackupsFacts,
): boolean {
  if (inSync >= neededOf(facts)) return true;
  const isComing = ([peer, backup]: [NodeId, Backup]): boolean =>
    incomingOf(backup) === null
      ? backup.state === 'returning' && backup.loaded.kind === 'active'
      : isAwaited(backup) || facts.plan.healthy.includes(peer);
  const resyncs = [...backups].some(isComing);
  return (needsNoWait || hasWaitedLong(facts)) && !resyncs && inSync >= facts.plan.least;
}
