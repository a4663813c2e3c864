/**
 * The states of one replica's guest, and the transitions between them. Each state holds only its own data.
 */
import type { Milliseconds } from '../consensus/types.js';
import { assert } from '../lib/assert.js';
import type { GuestCondition, GuestPhase } from '../wire/engine-mail.js';
import type { Op } from '../wire/viewstamp.js';

/** The status flags set on a guest, such as `stale` or `passive`, each with the time at which it expires. */
export type Conditions = ReadonlyMap<GuestCondition, Milliseconds>;

export interface Running {
  readonly phase: 'running';
  readonly bootOp: Op;
  /** The op of the last checkpoint that the guest has loaded; 0: it was booted here, and has loaded none. */
  readonly syncOp: Op;
  readonly since: Milliseconds;
  /**
   * Why the guest is believed to have the VM's state: it was booted here, has loaded a checkpoint, was chosen
   * by an operator, or has served clients.
   */
  readonly basis: 'boot' | 'checkpoint' | 'operator' | 'served';
  /** Input is admitted: if this replica is the primary, it accepts frames from the network. */
  readonly admitted: boolean;
  /** The guest is an active backup, and `passive` only until its repair is over. */
  readonly isRepaired?: boolean;
  readonly conditions: Conditions;
}

/** The guest has reset itself or powered off. Its disks are consistent. */
export interface Halted {
  readonly phase: 'halted';
  readonly bootOp: Op;
  readonly syncOp: Op;
  readonly cause: 'reset' | 'poweroff';
  /** The replica's role at the halt. A backup's halt may be a local fault. The primary's halt is the VM's. */
  readonly as: 'primary' | 'backup';
  readonly since: Milliseconds;
  readonly conditions: Conditions;
}

/** The guest was frozen after a fault, and is kept for examination. */
export interface Quarantined {
  readonly phase: 'quarantined';
  readonly reason: string;
  readonly since: Milliseconds;
  /**
   * After a fault of the guest, the quarantine ends with the VM's next boot. After a fault of the host, it
   * waits for an operator.
   */
  readonly fault: 'guest' | 'host';
}

/**
 * The guest has outlived the previous daemon, and may have the VM's newest state (adoption.ts). It is paused,
 * and gets no input.
 */
export interface Adopted {
  readonly phase: 'adopted';
  readonly bootOp: Op;
  /** This daemon is attached to the guest's hypervisor, and could resume the guest. */
  readonly attached: boolean;
}

export type GuestState =
  /** There is no guest. `crashed`: the last one exited unexpectedly. */
  | { readonly phase: 'absent'; readonly crashed: boolean }
  /** `stale`: the log has recorded an in-sync set since this boot. */
  | { readonly phase: 'booting'; readonly bootOp: Op; readonly stale?: true }
  | Running
  /** A resync writes the guest's memory in place, so the guest is unusable if the source dies. */
  | { readonly phase: 'receiving'; readonly conditions: Conditions }
  /**
   * The replica has received a complete checkpoint, and can load it without any other member.
   * `replacedBootOp`: the `bootOp` of the intact guest that the checkpoint replaces; 0: there is none.
   */
  | { readonly phase: 'applying'; readonly conditions: Conditions; readonly replacedBootOp: Op }
  | Halted
  | Quarantined
  | Adopted;

/** The allowed transitions. Any phase leads to `booting`: a `vm-boot` log entry can arrive at any time. */
const transitions: Readonly<Record<GuestPhase, readonly GuestPhase[]>> = {
  absent: ['booting', 'receiving', 'adopted'],
  booting: ['booting', 'absent', 'running', 'halted'],
  running: ['booting', 'absent', 'receiving', 'applying', 'halted', 'quarantined'],
  receiving: ['booting', 'absent', 'applying'],
  applying: ['booting', 'absent', 'running'],
  halted: ['booting', 'absent'],
  quarantined: ['booting', 'absent'],
  adopted: ['booting', 'absent', 'running', 'receiving'],
};

export function assertTransition(from: GuestPhase, to: GuestPhase): void {
  assert(transitions[from].includes(to), `a guest does not go from ${from} to ${to}`);
}

/** Returns the op of the `vm-boot` log entry that the replica's guest descends from; 0: it has no guest. */
export function reportedBootOp(state: GuestState): Op {
  if (state.phase === 'applying') return state.replacedBootOp;
  return 'bootOp' in state ? state.bootOp : 0;
}
