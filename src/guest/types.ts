/** What goes into the guest core (core.ts), and what comes out. Effects are carried out in their order. */
import type { Milliseconds } from '../consensus/types.js';
import type { GuestMark } from '../ports/guest.js';
import type { GuestCondition, GuestPhase } from '../wire/engine-mail.js';
import type { Op, View } from '../wire/viewstamp.js';
import type { Halted, Quarantined } from './state.js';

export interface GuestOptions {
  readonly hasDisks: boolean;
  /** Output waits for the in-sync set, so a member of it cannot fall behind clients. */
  readonly outputWaits: boolean;
  /** How long a halted guest is kept: its primary may halt too, or die before it does. */
  readonly haltedMs: Milliseconds;
}

export type GuestEvent =
  // ---- from the log
  /** A vm-boot entry. `here`: this replica boots a guest; otherwise it will get a checkpoint. */
  | { readonly type: 'vm-boot'; readonly op: Op; readonly here: boolean }
  /** The VM has halted: no guest outlives this entry. */
  | { readonly type: 'vm-halt'; readonly op: Op }
  /** An in-sync entry. `chosen`: by it an operator has picked this guest. */
  | { readonly type: 'set-changed'; readonly chosen: boolean }
  /** Any in-sync entry: the primary of `view` may serve from here on. */
  | { readonly type: 'served'; readonly view: View }
  /** The entry by which the adopted guest of the primary of `view` continues. `own`: this replica leads that view. */
  | { readonly type: 'adoption'; readonly op: Op; readonly view: View; readonly own: boolean }
  /** This replica leads `view`, and its guest is the VM. */
  | { readonly type: 'leads'; readonly view: View }
  /** The cluster takes input since this vm-boot. */
  | { readonly type: 'admitted'; readonly bootOp: Op }
  | { readonly type: 'gate-opened' }
  // ---- from the hypervisor
  /** At the daemon's start: a guest has outlived the last one, and the recovered log does not rule it out. */
  | { readonly type: 'found'; readonly mark: GuestMark }
  | { readonly type: 'ready'; readonly bootOp: Op }
  | { readonly type: 'halted'; readonly cause: Halted['cause']; readonly as: Halted['as'] }
  /** `reason` begins with a code. */
  | { readonly type: 'crashed'; readonly reason: string }
  // ---- from state transfer
  | { readonly type: 'overwritten' }
  | { readonly type: 'checkpoint-arrived' }
  | { readonly type: 'checkpoint-loaded'; readonly op: Op; readonly bootOp: Op; readonly passive?: boolean }
  /** A passive guest holds an epoch of the primary whose view began at `op`. */
  | { readonly type: 'continued'; readonly op: Op }
  /** A passive guest runs, from its checkpoint at `op`. */
  | { readonly type: 'activated'; readonly op: Op }
  /** The guest is of no use any more. A quarantined one stays. */
  | { readonly type: 'dropped' }
  // ---- from the guard and from operators
  /** A time that has passed clears the condition. */
  | { readonly type: 'condition'; readonly condition: GuestCondition; readonly until: Milliseconds }
  | { readonly type: 'quarantine'; readonly reason: string; readonly fault: Quarantined['fault'] }
  | { readonly type: 'dumped' }
  | { readonly type: 'discard' }
  | { readonly type: 'tick'; readonly leads: boolean };

export type GuestEffect =
  /** `evidence`: the guest before was quarantined for this, and its memory is to be saved first. */
  | { readonly type: 'start'; readonly bootOp: Op; readonly evidence: string | null }
  /** Attaches to the guest that was found. It is `ready` then, and stays paused. */
  | { readonly type: 'adopt'; readonly bootOp: Op }
  /** The adopted guest resumes behind the entry `op`. */
  | { readonly type: 'resume'; readonly bootOp: Op; readonly op: Op }
  /** What the next daemon would find. It must be stored before any later effect is carried out. */
  | { readonly type: 'mark'; readonly mark: GuestMark | null }
  | { readonly type: 'stop' }
  | { readonly type: 'freeze' }
  /** For the data plane: whether entries go to a guest. It ignores this if it has seen a vm-boot after `bootOp`. */
  | { readonly type: 'deliver'; readonly mode: 'none' | 'running'; readonly bootOp: Op }
  | { readonly type: 'admit'; readonly admit: boolean }
  | { readonly type: 'trace'; readonly level: 'info' | 'warn' | 'error'; readonly text: string }
  /** The replica must stop. */
  | { readonly type: 'fail'; readonly why: string }
  /** Always the last effect of a step: whoever carries it out may send further events. */
  | { readonly type: 'entered'; readonly phase: GuestPhase };
