/**
 * The protection verdict: whether the VM serves, and how many host failures it tolerates. The primary computes it
 * (protection.ts) and publishes it in its status. Everything else reads it there.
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
  /** Holds everything that clients were told, and can take over. */
  'in-sync',
  /** Runs a guest that needs a checkpoint first. Normal for a spare backup of a non-deterministic service. */
  'out-of-sync',
  /** Boots, or receives its initial sync. */
  'syncing',
  /** It is not ready (see `reason`), or its guest is frozen, unresponsive, or stalled on a disk error. */
  'faulty',
  /** Its host's CPU cannot continue the primary's guest. It only votes and stores the log. */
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
  /** By `output.whenUnprotected: hold`. */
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
  /** Why it is `incompatible`, or not ready. */
  readonly reason?: { readonly code: 'CPU_MISMATCH' | UnreadyCode; readonly detail: string };
  /** With `LOG_LAGGING`: the age of the oldest entry that it has not stored. */
  readonly lagMs?: number;
  /** It follows the log, and could elect a primary and commit its view now. */
  readonly votes: boolean;
  /**
   * What stopping it now would cost. `quorum`: the others are no majority. `state`: no other member is in sync.
   * `protection`: it is one of the last two in sync, and another guest could take its place after a checkpoint.
   * null: it may stop.
   */
  readonly neededFor: 'quorum' | 'state' | 'protection' | null;
}

export interface Verdict<Name> {
  /** Clients get responses. */
  readonly serving: boolean;
  /** Any so many hosts may die now without the loss of an acknowledged write or an open connection. */
  readonly tolerated: number;
  /** What `tolerated` is when all members are healthy. */
  readonly designed: number;
  /** `tolerated` is lower until all reachable members have stored a change of the membership. */
  readonly membershipChanging?: true;
  /** Why the VM does not serve; null: it does. */
  readonly outage: (typeof outages)[number] | null;
  /** Every member in the order of the configuration, the primary included. */
  readonly members: readonly MemberVerdict<Name>[];
}

/** The primary's guest runs with the newest state, whether or not its output reaches clients. */
export function isRunning({ serving, outage }: Verdict<unknown>): boolean {
  return serving || outage === 'held' || outage === 'blocked' || outage === 'disconnected';
}
