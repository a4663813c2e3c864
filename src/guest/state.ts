/** The states of one replica's guest, and the transitions between them. Each state holds only its own data. */
import type { Milliseconds } from '../consensus/types.js';
import { assert } from '../lib/assert.js';
import type { GuestCondition, GuestPhase } from '../wire/engine-mail.js';
import type { Op } from '../wire/viewstamp.js';

/** Until when each condition holds. */
export type Conditions = ReadonlyMap<GuestCondition, Milliseconds>;

export interface Running {
  readonly phase: 'running';
  readonly bootOp: Op;
  /** Its last checkpoint; 0: it was booted here. */
  readonly syncOp: Op;
  readonly since: Milliseconds;
  /** What its claim to the VM's state rests on: its own boot, a checkpoint, an operator's word, or having served. */
  readonly basis: 'boot' | 'checkpoint' | 'operator' | 'served';
  /** Frames from the network are proposed when this replica leads. */
  readonly admitted: boolean;
  readonly conditions: Conditions;
}

/** The guest has reset itself or powered off. Its disks are consistent. */
export interface Halted {
  readonly phase: 'halted';
  readonly bootOp: Op;
  readonly syncOp: Op;
  readonly cause: 'reset' | 'poweroff';
  /** A backup's halt may be a fault of its own. The primary's is the VM's. */
  readonly as: 'primary' | 'backup';
  readonly since: Milliseconds;
  readonly conditions: Conditions;
}

/** Frozen after a fault, and kept to be examined. */
export interface Quarantined {
  readonly phase: 'quarantined';
  readonly reason: string;
  readonly since: Milliseconds;
  /** A fault of the guest ends with the VM's next boot. One of the host waits for an operator. */
  readonly fault: 'guest' | 'host';
  readonly dumped: boolean;
}

/** It has outlived the last daemon, and may be the VM's newest state (adoption.ts). It is paused, and takes no input. */
export interface Adopted {
  readonly phase: 'adopted';
  readonly bootOp: Op;
  /** Its hypervisor is attached to this daemon, and could resume it. */
  readonly attached: boolean;
}

export type GuestState =
  /** `crashed`: the last guest ended without having been told to. */
  | { readonly phase: 'absent'; readonly crashed: boolean }
  | { readonly phase: 'booting'; readonly bootOp: Op }
  | Running
  /** A resync writes its memory in place: it is worth nothing if the source dies. */
  | { readonly phase: 'receiving'; readonly conditions: Conditions }
  /** It holds a complete checkpoint, and needs no other member to load it. */
  | { readonly phase: 'applying'; readonly conditions: Conditions }
  | Halted
  | Quarantined
  | Adopted;

/** The log can boot a guest in any state. */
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
