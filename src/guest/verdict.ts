/**
 * The protection verdict: whether the VM serves, and how many host failures it tolerates. The primary
 * computes it (protection.ts) and publishes it in its status. Everything else reads it there.
 */
import type { UnreadyCode } from '../health/faults.js';

/** The power state that the cluster is to keep the VM in. */
export const desiredStates = [
  'running',
  /** The guest powered itself off. This survives restarts of the replicas. */
  'stopped',
  /** `falcon down` is stopping the cluster. The VM boots when its replicas start again. */
  'down',
] as const;
export type DesiredState = (typeof desiredStates)[number];

/** Why the VM's last run ended. `cut`: the guest did not shut down in time. */
export const haltCauses = ['reset', 'poweroff', 'cut'] as const;
export type HaltCause = (typeof haltCauses)[number];

export const memberStandings = [
  /** The member has all state that clients have seen, and is eligible for failover. */
  'in-sync',
  /**
   * The member's guest needs a checkpoint before it could serve. That is normal for a spare backup of a
   * non-deterministic service.
   */
  'out-of-sync',
  /** The member's guest is booting, or is being written by an initial sync or a resync in place. */
  'syncing',
  /**
   * The member has a fault (see `reason`), or its guest is frozen, unresponsive, or stalled on a disk error.
   */
  'faulty',
  /** The member's CPU or machine cannot run the primary's guest. The member only votes and stores the log. */
  'incompatible',
  'no-guest',
  'witness',
  'unreachable',
] as const;
export type MemberStanding = (typeof memberStandings)[number];

export const outages = [
  'stopped',
  'booting',
  'waiting',
  'failover',
  /** No backup is in sync, and `output.whenUnprotected: hold` holds all output; or the VM is isolated. */
  'held',
  /** The primary's QEMU hangs, completes no checkpoint, or has paused for a disk error. */
  'stalled',
  /** Output has waited for `guard.hangMs`. */
  'blocked',
  /** The primary's link to the VM's LAN is down. */
  'disconnected',
] as const;

export interface MemberVerdict<Name> {
  readonly node: Name;
  readonly standing: MemberStanding;
  /** Why the member is `incompatible`, or which fault it has. */
  readonly reason?: { readonly code: 'CPU_MISMATCH' | UnreadyCode; readonly detail: string };
  /** With `LOG_LAGGING`: the age of the oldest entry that the member has not stored. */
  readonly lagMs?: number;
  /** The member follows the log, and could now help to elect a primary and to commit its view. */
  readonly votes: boolean;
  /**
   * What the VM would lose if this member stopped now.
   * `quorum`: the remaining members are not a majority.
   * `state`: no other member is in sync.
   * `protection`: it is one of the last two in sync, and a checkpoint would let another guest replace it.
   * null: the member may stop.
   */
  readonly neededFor: 'quorum' | 'state' | 'protection' | null;
}

/** Why a cluster neither boots its VM nor lets it reach the network (tenure.ts). */
export interface Isolation {
  readonly repository: string;
  /** The cluster that has taken its repository; null: it waits a few seconds for the repository to answer. */
  readonly replacedBy: string | null;
}

export interface Verdict<Name> {
  /** Clients get responses. */
  readonly serving: boolean;
  /** Any this many hosts may die now without the loss of an acknowledged write or an open connection. */
  readonly tolerated: number;
  /** The number of host failures that the VM tolerates when all members are healthy. */
  readonly designed: number;
  /** Set while `tolerated` is reduced because not all reachable members have stored a membership change. */
  readonly membershipChanging?: true;
  /** The backups whose disks a check has found to differ from the primary's. `tolerated` is 0 then. */
  readonly disksDiffer?: readonly Name[];
  /** What `vm.ready` names, while the guest does not report it. It affects neither service nor protection. */
  readonly notReady?: 'agent' | 'service';
  readonly isolation?: Isolation;
  /** Why clients get no responses; null: it serves. */
  readonly outage: (typeof outages)[number] | null;
  /** Every member in the order of the configuration, the primary included. */
  readonly members: readonly MemberVerdict<Name>[];
}

/** Converts between the ids and the names of members. */
export function renamed<From, To>(
  { members, disksDiffer, ...rest }: Verdict<From>,
  rename: (node: From) => To,
): Verdict<To> {
  return {
    ...rest,
    members: members.map((member) => ({ ...member, node: rename(member.node) })),
    ...(disksDiffer && { disksDiffer: disksDiffer.map(rename) }),
  };
}

/** The primary's guest runs with the newest state, whether or not its output reaches clients. */
export function isRunning({ serving, outage }: Verdict<unknown>): boolean {
  return serving || outage === 'held' || outage === 'blocked' || outage === 'disconnected';
}

export function withIsolation<Name>(verdict: Verdict<Name>, isolation: Isolation | null): Verdict<Name> {
  if (isolation === null) return verdict;
  return { ...verdict, serving: false, tolerated: 0, outage: verdict.outage ?? 'held', isolation };
}
