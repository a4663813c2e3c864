/** The events and effects of `HealthCore` (core.ts). Effects are carried out in order. */
import type { Milliseconds, NodeId } from '../consensus/types.js';
import type { Decision, Observation } from '../guard/types.js';
import type { GuestPhase } from '../wire/engine-mail.js';
import type { Fault, Faulty, StoppingFault } from './faults.js';

export interface HealthOptions {
  /** A host is degraded after this many corrected errors within `correctedWindowMs`. */
  readonly correctedMax: number;
  readonly correctedWindowMs: Milliseconds;
  /** The grace period: within this time, any other member that has the same fault will have announced it. */
  readonly graceMs: Milliseconds;
  /** A service that hangs is detected within this time. */
  readonly provenMs: Milliseconds;
  /** A host stays degraded for this long after its last error. */
  readonly forgetMs: Milliseconds;
  /** At most this many reboots within `restartWindowMs` because the service fails in every guest. */
  readonly restarts: number;
  readonly restartWindowMs: Milliseconds;
  /** For each fault that stops the guest: how long it must last before the guest may be discarded. */
  readonly discardAfterMs: Readonly<Record<StoppingFault, Milliseconds>>;
  /**
   * Another member must have served for this long before a stopped guest is discarded. If that member had the
   * same fault, it would have shown by then.
   */
  readonly servedMs: Milliseconds;
  /** The log's disk counts as slow if an entry waits this long for its fsync. */
  readonly logSlowMs: Milliseconds;
}

export interface Member extends Faulty {
  readonly node: NodeId;
  /** The phase of the member's guest; null: the member is unreachable. */
  readonly phase: GuestPhase | null;
  /** The member's guest has all state that clients have seen. */
  readonly inSync: boolean;
  /** False only if the member is proven to have no guest. */
  readonly mayHaveGuest: boolean;
  readonly passive: boolean;
  /** The member is about to stop. */
  readonly departing: boolean;
  /** The member is the primary, and its guest runs as the VM. */
  readonly serves: boolean;
  /**
   * The member's guest has unanswered requests or input still to execute, so it is no evidence that the
   * service works.
   */
  readonly owesResponse: boolean;
  /** The local replica is resyncing this member. */
  readonly resyncing: boolean;
  /** How long an fsync takes on the member, according to its report. */
  readonly fsyncMs: Milliseconds;
  /**
   * The time of the primary's fault for which the member last repeated its health probes; null: its release
   * does not report that.
   */
  readonly recheckedFor: number | null;
}

export interface Cluster {
  readonly own: Member;
  readonly others: readonly Member[];
  /** This member is the primary, and has read its log up to its view. */
  readonly leads: boolean;
  /** The local guest has reset or powered off while it served, so the VM itself has halted. */
  readonly vmHalted: boolean;
  /** If no in-sync guest is left: the member on which the VM must boot. Otherwise null. */
  readonly bootsOn: NodeId | null;
  /** A cold boot would use another member's disks. */
  readonly disksElsewhere: boolean;
  /** The input that is retained for the local passive guest is about to exhaust the log's memory. */
  readonly inputFillsLog: boolean;
  /** Members that receive clients' frames while this one does not. */
  readonly receivingInstead: readonly NodeId[];
}

export type HealthEvent =
  /**
   * The members' current state. This must be the first event, and is repeated whenever a report may have
   * changed.
   */
  | { readonly type: 'surveyed'; readonly cluster: Cluster }
  | { readonly type: 'observed'; readonly observation: Observation }
  /** The service responds again to the detector named `source`. */
  | { readonly type: 'recovered'; readonly source: string }
  /** An operator has repaired the host. */
  | { readonly type: 'mended' }
  /** A peer has announced its fault, or that it has none. The peer repeats this while the fault lasts. */
  | { readonly type: 'announced'; readonly node: NodeId; readonly fault: Fault | null }
  /** The output of the members in `by` is correct, and contradicts this primary's. */
  | { readonly type: 'contradicted'; readonly by: readonly NodeId[] }
  | { readonly type: 'tick' };

export interface Decided {
  readonly type: 'decided';
  readonly decision: Decision;
  readonly because: Observation;
  readonly reason: string;
  /** The time from the observation to the decision. */
  readonly afterMs: Milliseconds;
}

export type HealthEffect =
  | Decided
  | { readonly type: 'announce'; readonly fault: Fault | null }
  /** Transfers leadership. The local guest is still able to serve, and continues to if the transfer fails. */
  | { readonly type: 'hand-over'; readonly to: NodeId; readonly cause: Fault }
  /**
   * Whether a member may be the primary. Consensus moves leadership from a member that may not lead to one
   * that may, as soon as that one has the entire log.
   * null: the member may not lead now, but its log must not be restarted, because that would stop its guest.
   */
  | { readonly type: 'may-lead'; readonly node: NodeId; readonly may: boolean | null }
  /** No other member is healthier, so the VM stays paused on this member until the fault ends. */
  | { readonly type: 'pause'; readonly cause: StoppingFault }
  | {
      readonly type: 'discard';
      readonly cause: Fault;
      /** The member that serves in its place; null: the guest has no state. */
      readonly by: NodeId | null;
    };

export interface Incident {
  readonly because: Observation;
  readonly since: Milliseconds;
}

/**
 * The context that the core passes to its rules in each step. The members' faults include those that they
 * have announced.
 */
export interface Step extends Cluster {
  readonly now: Milliseconds;
  /** When this member found its newest fault that could move leadership; 0: it has no such fault. */
  readonly faultAt: number;
  readonly emit: (effect: HealthEffect) => void;
  readonly decide: (decision: Decision, incident: Incident, reason: string) => void;
}
