/** The events and effects of `GuestCore` (core.ts). Effects are carried out in order. */
import type { Milliseconds } from '../consensus/types.js';
import type { GuestMark } from '../ports/guest.js';
import type { GuestCondition, GuestPhase } from '../wire/engine-mail.js';
import type { Op, View } from '../wire/viewstamp.js';
import type { DisruptionRecord, EndReason, FreezeReason, ResyncSource } from './disruptions.js';
import type { Halted, Quarantined } from './state.js';

export interface GuestOptions {
  /** Output waits for the in-sync set, so a member of the set cannot lack state that clients have seen. */
  readonly outputWaits: boolean;
  /**
   * How long a backup keeps a halted guest. The primary's guest may halt too, or the primary may die before
   * that happens.
   */
  readonly haltedMs: Milliseconds;
}

export type GuestEvent =
  // ---- from the log
  /** A `vm-boot` log entry. `here`: this replica boots a guest. Otherwise it gets one by an initial sync. */
  | { readonly type: 'vm-boot'; readonly op: Op; readonly here: boolean; readonly view?: View }
  /** The VM has halted: no guest outlives this entry. */
  | { readonly type: 'vm-halt'; readonly op: Op; readonly view?: View }
  /**
   * A log entry has recorded the in-sync set. `chosen`: with it an operator has chosen the local guest to
   * serve.
   */
  | { readonly type: 'set-changed'; readonly chosen: boolean }
  /** Any log entry for the in-sync set, changed or not: the primary of `view` may serve from here on. */
  | { readonly type: 'served'; readonly view: View }
  /**
   * The log entry after which the primary of `view` resumes a guest adopted from its previous daemon. `own`:
   * this replica is that primary.
   */
  | { readonly type: 'adoption'; readonly op: Op; readonly view: View; readonly own: boolean }
  /** This replica is the primary of `view`, and its guest has the VM's current state. */
  | { readonly type: 'leads'; readonly view: View }
  /** The cluster admits input for the guests of the `vm-boot` log entry at `bootOp`. */
  | { readonly type: 'admitted'; readonly bootOp: Op }
  | { readonly type: 'gate-opened' }
  // ---- from the hypervisor
  /** Sent at the daemon's start: a guest has outlived the previous daemon. */
  | { readonly type: 'found'; readonly mark: GuestMark | null }
  | { readonly type: 'attached' }
  /** The booted guest executes. It has the status flag `starting` until it is `ready`. */
  | { readonly type: 'running'; readonly bootOp: Op }
  | { readonly type: 'ready'; readonly bootOp: Op }
  | { readonly type: 'halted'; readonly cause: Halted['cause']; readonly as: Halted['as'] }
  /** The hypervisor could not be started. `reason` begins with an error code. */
  | { readonly type: 'not-started'; readonly reason: string }
  // ---- from state transfer
  | { readonly type: 'overwritten'; readonly source: ResyncSource }
  | { readonly type: 'checkpoint-arrived' }
  | { readonly type: 'checkpoint-loaded'; readonly op: Op; readonly bootOp: Op; readonly passive?: boolean }
  /** The passive guest holds a streamed checkpoint of a new primary, whose view began at `op`. */
  | { readonly type: 'continued'; readonly op: Op }
  /** The running guest is paused, and becomes passive in its own state. */
  | { readonly type: 'repair-begins' }
  /** The passive guest has become active, and runs from its checkpoint at `op`. */
  | { readonly type: 'activated'; readonly op: Op }
  // ---- from health monitoring and from operators
  /** Sets a status flag of the guest, such as `stale`, until `until`. A time in the past clears it. */
  | { readonly type: 'condition'; readonly condition: GuestCondition; readonly until: Milliseconds }
  | { readonly type: 'quarantine'; readonly reason: FreezeReason; readonly fault: Quarantined['fault'] }
  /** Stops the guest, if the reason holds. A quarantined guest is kept unless it is dead, or on an order. */
  | { readonly type: 'end'; readonly reason: EndReason }
  /** The power button was pressed without the cluster's knowledge, or the cluster has recorded that since. */
  | { readonly type: 'power-button'; readonly unrecorded: boolean }
  | { readonly type: 'tick'; readonly leads: boolean };

export type GuestEffect =
  /** Boots a guest. */
  | { readonly type: 'start'; readonly bootOp: Op }
  /** Resumes the guest adopted from the previous daemon. It executes the entries after `op`. */
  | { readonly type: 'resume'; readonly bootOp: Op; readonly op: Op }
  /**
   * Stores or removes the mark that shows the next daemon that the guest has the VM's state (adoption.ts).
   * The mark must be stored before any later effect is carried out.
   */
  | { readonly type: 'mark'; readonly mark: GuestMark | null }
  /** `hung`: the hypervisor may never answer the commands that are queued for it. */
  | { readonly type: 'stop'; readonly hung: boolean }
  | { readonly type: 'disruption'; readonly record: DisruptionRecord }
  | { readonly type: 'freeze' }
  /**
   * Sets whether the data plane delivers entries to a guest. The data plane ignores this if it has seen a
   * `vm-boot` log entry after `bootOp`.
   */
  | { readonly type: 'deliver'; readonly mode: 'none' | 'running'; readonly bootOp: Op }
  | { readonly type: 'admit'; readonly admit: boolean }
  | { readonly type: 'trace'; readonly level: 'info' | 'warn' | 'error'; readonly text: string }
  /** The replica must stop. */
  | { readonly type: 'fail'; readonly why: string }
  /** Always the last effect of a step, so its handler may send further events to the core. */
  | { readonly type: 'entered'; readonly phase: GuestPhase };
