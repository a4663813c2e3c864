/** The events and effects of the health core (core.ts). Effects are carried out in their order. */
import type { Milliseconds, NodeId } from '../consensus/types.js';
import type { Decision, Observation } from '../guard/types.js';
import type { GuestPhase } from '../wire/engine-mail.js';
import type { Fault, Faulty, StoppingFault } from './faults.js';

export interface HealthOptions {
  /** So many corrected errors within the window degrade a host. */
  readonly correctedMax: number;
  readonly correctedWindowMs: Milliseconds;
  /** A member that has the same fault has announced it by then. */
  readonly graceMs: Milliseconds;
  /** A service that hangs is detected within this time. */
  readonly provenMs: Milliseconds;
  /** A host stays degraded for so long after its last error. */
  readonly forgetMs: Milliseconds;
  /** Reboots because the service fails in every guest: so many within the window. */
  readonly restarts: number;
  readonly restartWindowMs: Milliseconds;
  /** A guest with one of these faults may be discarded when it has lasted so long. */
  readonly discardAfterMs: Readonly<Record<StoppingFault, Milliseconds>>;
  /** Before that, another member must have served for so long. By then it would show the same fault. */
  readonly servedMs: Milliseconds;
  /** An entry that waits so long for its fsync shows a slow log disk. */
  readonly logSlowMs: Milliseconds;
}

export interface Member extends Faulty {
  readonly node: NodeId;
  /** null: it is unreachable. */
  readonly phase: GuestPhase | null;
  /** Its guest has the state that clients know. */
  readonly inSync: boolean;
  /** It is not proven to have no guest. */
  readonly mayHaveGuest: boolean;
  readonly passive: boolean;
  /** It is the primary, and its guest runs as the VM. */
  readonly serves: boolean;
  /** Its guest has open requests or input to execute, so it is no evidence of a working service. */
  readonly owesResponse: boolean;
  /** This member is sending it a checkpoint. */
  readonly resyncing: boolean;
  /** As in its report. */
  readonly fsyncMs: Milliseconds;
  readonly recheckedFor: number | null;
}

export interface Cluster {
  readonly own: Member;
  readonly others: readonly Member[];
  /** This member is the primary, and has read its log up to its view. */
  readonly leads: boolean;
  /** The guest here has reset or powered off as the VM. */
  readonly vmHalted: boolean;
  /** No in-sync guest is left, and the VM is to boot on this member. */
  readonly bootsOn: NodeId | null;
  /** A cold boot would use another member's disks. */
  readonly disksElsewhere: boolean;
  /** The input that is kept for the passive guest here is about to fill the log's memory. */
  readonly inputFillsLog: boolean;
  /** Members that receive clients' frames while this one does not. */
  readonly receivingInstead: readonly NodeId[];
}

export type HealthEvent =
  /** The first event. It is repeated whenever a report may have changed. */
  | { readonly type: 'surveyed'; readonly cluster: Cluster }
  | { readonly type: 'observed'; readonly observation: Observation }
  /** The service responds to this detector again. */
  | { readonly type: 'recovered'; readonly source: string }
  /** An operator has repaired the host. */
  | { readonly type: 'mended' }
  /** A peer repeats this while the fault lasts. */
  | { readonly type: 'announced'; readonly node: NodeId; readonly fault: Fault | null }
  /** These members' output is right, and this primary's is not. */
  | { readonly type: 'contradicted'; readonly by: readonly NodeId[] }
  | { readonly type: 'tick' };

export interface Decided {
  readonly type: 'decided';
  readonly decision: Decision;
  readonly because: Observation;
  readonly reason: string;
  /** Since the observation. */
  readonly afterMs: Milliseconds;
}

export type HealthEffect =
  | Decided
  | { readonly type: 'announce'; readonly fault: Fault | null }
  /** The guest here could go on serving, and does so if the transfer fails. */
  | { readonly type: 'hand-over'; readonly to: NodeId; readonly cause: Fault }
  /**
   * Consensus moves leadership from a member that may not lead to one that may, as soon as that one has the whole log.
   * null: not now, and its log must not be restarted, which would end its guest.
   */
  | { readonly type: 'may-lead'; readonly node: NodeId; readonly may: boolean | null }
  /** No member is better off, so the VM waits here for the fault to end. */
  | { readonly type: 'pause'; readonly cause: StoppingFault }
  | {
      readonly type: 'discard';
      readonly cause: StoppingFault | 'IMAGE_VOLUME_FAILED' | 'CHECKPOINT_STALLED';
    };

export interface Incident {
  readonly because: Observation;
  readonly since: Milliseconds;
}

/** What the core gives its rules in each step. The members' faults include the announced ones. */
export interface Step extends Cluster {
  readonly now: Milliseconds;
  /** As `HealthCore.faultAt`. */
  readonly faultAt: number;
  readonly emit: (effect: HealthEffect) => void;
  readonly decide: (decision: Decision, incident: Incident, reason: string) => void;
}
