/** The protection verdict as tools read it from a replica's status. */
import type { MemberStanding, MemberVerdict, Verdict } from '../../guest/verdict.js';
import { isHeard, isServing, type PeerStatus, type ReplicaStatus } from './status.js';

export { isRunning } from '../../guest/verdict.js';

/** Whether the replica has a consistent guest, which may still be booting. */
export function hasRunningGuest({ guest }: Pick<ReplicaStatus, 'guest'>): boolean {
  return guest.state === 'ready' || guest.starting === true;
}

/**
 * The verdict that a primary publishes. A status without one (a backup whose primary cannot be
 * asked) yields an estimate from its peer list.
 */
export function verdictOf(status: ReplicaStatus): Verdict<string> {
  return status.protection ?? estimate(status);
}

export function memberIn({ members }: Verdict<string>, node: string): MemberVerdict<string> {
  const found = members.find((member) => member.node === node);
  return found ?? { node, standing: 'unreachable', votes: false, neededFor: null };
}

/** Its guest is consistent, and at most one checkpoint away from being in sync. */
export function hasReadyGuest({ standing }: MemberVerdict<string>): boolean {
  return standing === 'in-sync' || standing === 'out-of-sync';
}

function estimate(status: ReplicaStatus): Verdict<string> {
  const serving = isServing(status);
  const voters = status.peers.filter(({ learner }) => learner !== true);
  const peers = voters.map((peer) => ({
    node: peer.name,
    standing: peerStanding(status, peer),
    votes: isHeard(peer) && peer.state === 'up',
  }));
  const own = serving || hasRunningGuest(status) ? 'in-sync' : 'no-guest';
  const members = peers.toSpliced(status.index, 0, {
    node: status.node,
    standing: own,
    votes: status.learner !== true,
  });
  const majority = Math.floor(members.length / 2) + 1;
  const spareVotes = members.filter(({ votes }) => votes).length - majority;
  const inSync = peers.filter(({ standing }) => standing === 'in-sync').length;
  const outage = (status.bootWait?.members.length ?? 0) > 0 ? 'waiting' : 'booting';
  return {
    serving,
    tolerated: serving ? Math.max(0, Math.min(spareVotes, inSync)) : 0,
    designed: Math.min(members.length - majority, voters.filter(({ witness }) => !witness).length),
    outage: serving ? null : outage,
    members: members.map((one) => ({ ...one, neededFor: one.votes && spareVotes <= 0 ? 'quorum' : null })),
  };
}

function peerStanding({ release }: ReplicaStatus, peer: PeerStatus): MemberStanding {
  if (!isHeard(peer)) return 'unreachable';
  if (peer.witness) return 'witness';
  if (!peer.guest) return 'no-guest';
  return (release.inSync?.includes(peer.name) ?? true) ? 'in-sync' : 'out-of-sync';
}
