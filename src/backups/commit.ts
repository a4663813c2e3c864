/**
 * Why output is held, with `output.release: compared` or `synchronised`.
 *
 * The output commit rule lists the backups that output relies on. A frame is released when each of them
 * covers it: the backup has produced the same bytes, or holds a checkpoint that was taken after the frame.
 * The data plane applies the rule to each frame (native/plane/output/output_commit.h). So output is held for
 * one of these reasons:
 *
 *   1. This primary has not committed an in-sync set yet.
 *   2. A backup in the rule does not cover the frame yet (`ruleOf`). The rule may let the data plane
 *      repair that backup.
 *   3. That backup lags (`whyLagging`), and no in-sync set without it is committed yet.
 *   4. No such set can be proposed, because too few other backups are in sync (`mayProposeSet`). A resync is
 *      then in progress.
 */
import type { Milliseconds, NodeId } from '../consensus/types.js';
import { hasMember } from '../guest/in-sync.js';
import { assert } from '../lib/assert.js';
import { bounds } from '../lib/bounds.js';
import type { Relied } from '../ports/data-plane.js';
import { type Backup, incomingOf, isAwaited, isMember, type Member } from './backup.js';
import { isSlow, lagOf } from './lag.js';
import type { BackupsFacts, PeerFacts, Rule } from './types.js';

type Backups = ReadonlyMap<NodeId, Backup>;

type Grants = readonly Pick<PeerFacts, 'node' | 'repairableSince'>[];

function reliedOn(peer: NodeId, backup: Backup, grants: Grants): Relied[] {
  if (backup.state === 'out' || !isAwaited(backup)) return [];
  const { since, covered } =
    backup.state === 'joining' ? backup.incoming : (incomingOf(backup) ?? backup.loaded);
  const executes = isMember(backup) && backup.incoming === null && backup.loaded.kind === 'active';
  const repairable = executes && grants.some((one) => one.node === peer && one.repairableSince === since);
  return [{ peer, since, covered, ...(repairable && { repairable }) }];
}

/**
 * Computes the output commit rule. `named` lists the backups in this primary's last committed in-sync set,
 * and in every set that it has proposed since; null: it has not committed a set yet.
 */
export function ruleOf(backups: Backups, named: readonly NodeId[] | null, grants: Grants = []): Rule {
  if (named === null) return { alone: false, relied: [] };
  const relied = [...backups].flatMap(([peer, backup]) => reliedOn(peer, backup, grants));
  for (const peer of named)
    assert(
      relied.some((one) => one.peer === peer),
      `output waits for ${peer}, whom an in-sync set names`,
    );
  return { alone: relied.length === 0, relied };
}

export function isSameRule(one: Rule, other: Rule): boolean {
  const isInOther = ({ peer, since, covered, repairable }: Relied): boolean =>
    other.relied.some(
      (its) =>
        its.peer === peer && its.since === since && its.covered === covered && its.repairable === repairable,
    );
  return (
    one.alone === other.alone && one.relied.length === other.relied.length && one.relied.every(isInOther)
  );
}

/** For how long the oldest held output has waited; 0: no output is held. */
export function heldMs({ now, progress }: BackupsFacts): Milliseconds {
  return now - (progress.heldSince ?? now);
}

/** Whether the backup catches up by itself, and so needs no resync. */
export function catchesUp(peer: NodeId, backup: Backup, { progress }: BackupsFacts): boolean {
  if (backup.state === 'out' || backup.state === 'joining') return false;
  if (backup.loaded.kind === 'passive') return hasMember(progress.stream.fed, peer);
  return backup.state === 'returning';
}

export interface Evidence {
  /** The data plane has applied the newest output commit rule, so its progress figures refer to that rule. */
  readonly current: boolean;
  readonly reachableAt: Milliseconds;
  /** Enough other backups are in sync to do without this one. */
  readonly spare: boolean;
}

/** Returns why the next in-sync set should omit this member, or null if it should stay. */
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
  // An active guest that has just loaded a checkpoint needs time to produce the output that was held during
  // its resync.
  const graceMs = evidence.spare ? bounds.streamLateMs : bounds.comparedLateMs;
  const isNew = kind === 'active' && member.incoming === null && now - at <= graceMs;
  if (isSlow(lagOf(peer, facts)) && !isNew) return 'it is slow';
  const report = facts.peers.find(({ node }) => node === peer);
  if (report?.silent === true && progress.heldSince !== null) return 'it is silent';
  // A reconnect does not affect the member's guest, so a short disconnection is tolerated.
  if (report?.reachable !== true) {
    const patienceMs = progress.heldSince === null ? bounds.releaseAloneMs : bounds.comparedAwayMs;
    return now - Math.max(evidence.reachableAt, at) <= patienceMs ? null : 'it is unreachable';
  }
  // Reports that the member sent before its resync may still arrive, so its report is not trusted yet.
  if (now - at <= bounds.comparedLateMs) return null;
  if (sessions.some((one) => one.peer === peer) && !report.upToDate) return 'it is being resynced';
  return report.upToDate && report.syncOp === since ? null : 'it has another guest, or none';
}

/** The reachable backups that have a running guest, except those that are left to other work. */
export function candidatesOf({ peers, plan }: BackupsFacts): NodeId[] {
  return peers
    .filter(({ node, reachable, running }) => reachable && running && !plan.spared.includes(node))
    .map(({ node }) => node);
}

/** How many backups the in-sync set should name. */
export function neededOf(facts: BackupsFacts): number {
  return Math.max(facts.plan.least, Math.min(facts.wanted, Math.max(candidatesOf(facts).length, 1)));
}

/** Whether output has been held for so long that the primary should stop waiting for missing backups. */
export function hasWaitedLong(facts: BackupsFacts): boolean {
  const { peers, progress } = facts;
  const isGone = ({ silent, reachable, running }: PeerFacts): boolean =>
    silent === true || (reachable && !running);
  if (peers.some(({ silent }) => silent) && peers.every(isGone)) return progress.heldSince !== null;
  // If no backup has a guest, there is no short resync to wait for, so the shorter limit applies.
  return heldMs(facts) > (candidatesOf(facts).length === 0 ? bounds.comparedLateMs : bounds.releaseAloneMs);
}

/**
 * Whether it is pointless to keep holding output: every backup that could join the in-sync set must first
 * have all of its memory compared, which takes seconds per GiB.
 */
export function isWaitFutile(backups: Backups, facts: BackupsFacts): boolean {
  const missing = candidatesOf(facts).filter((peer) => backups.get(peer)?.state !== 'in-sync');
  const comparesAll = (peer: NodeId): boolean =>
    facts.sessions.some((one) => one.peer === peer && one.comparesAll);
  return isSlow(heldMs(facts)) && missing.length > 0 && missing.every(comparesAll);
}

/**
 * Whether an in-sync set with `inSync` backups may be proposed. A set with fewer than `neededOf` is accepted
 * only after failures, when no other backup is about to join, and never with fewer than `plan.least`.
 */
export function mayProposeSet(
  inSync: number,
  backups: Backups,
  needsNoWait: boolean,
  facts: BackupsFacts,
): boolean {
  if (inSync >= neededOf(facts)) return true;
  const isAboutToJoin = ([peer, backup]: [NodeId, Backup]): boolean =>
    incomingOf(backup) === null
      ? backup.state === 'returning' && backup.loaded.kind === 'active'
      : isAwaited(backup) || facts.plan.healthy.includes(peer);
  const anyAboutToJoin = [...backups].some(isAboutToJoin);
  return (needsNoWait || hasWaitedLong(facts)) && !anyAboutToJoin && inSync >= facts.plan.least;
}
