/** What is noticed of hosts, guests and services, and what is decided because of it. */
import type { Milliseconds, NodeId } from '../consensus/types.js';

/** What has failed: the service inside one guest, the guest, or the host under it. */
export const scopes = ['service', 'guest', 'host'] as const;
export type Scope = (typeof scopes)[number];

/** corrected: nothing is lost yet. recoverable: it is worse than elsewhere, and works. fatal: what the guest does is not to be trusted. */
export const severities = ['corrected', 'recoverable', 'fatal'] as const;
export type Severity = (typeof severities)[number];

export interface Observation {
  /** Who says so: `kernel log`, `kernel trace`, `log disk`, `link`, `QEMU`, `probe`, `replies`, or a program of the operator's. */
  readonly source: string;
  readonly scope: Scope;
  readonly severity: Severity;
  readonly detail: string;
  /** Of the host: `count` errors of a hardware part, which other channels may report too. */
  readonly errors?: { readonly part: string; readonly channel: string; readonly count: number };
  /** Of the host: recorded, and never acted on. */
  readonly advisory?: boolean;
}

/**
 * What the other members are to know of this one, the worst of it. worse: its host has had trouble. unsafe: it is about to give up for
 * its host. hung, panicked: what its guest has; the others may have that as well, since all do the same.
 */
export const plights = ['none', 'worse', 'unsafe', 'hung', 'panicked'] as const;
export type Plight = (typeof plights)[number];

export interface GuardOptions {
  readonly self: NodeId;
  /** So many corrected errors within the window are a reason to leave. */
  readonly correctedMax: number;
  readonly correctedWindowMs: Milliseconds;
  /** Whoever has the same plight has said so by then. */
  readonly graceMs: Milliseconds;
  /** A guest that hangs is found out after so long. */
  readonly provenMs: Milliseconds;
  /** A host without further trouble counts like others again. */
  readonly forgetMs: Milliseconds;
  /** Boots because every guest's service hangs: so many within the window. */
  readonly restarts: number;
  readonly restartWindowMs: Milliseconds;
}

export interface GuardFacts {
  /** It is the primary, and clients hear its guest. */
  readonly leads: boolean;
  readonly serves: boolean;
  /** It has a guest. */
  readonly whole: boolean;
  /** That guest has the state that clients know. */
  readonly inSync: boolean;
  /** Other members that could take over at once, by a fresh report. */
  readonly fit: readonly NodeId[];
  /** Other members whose service has left a request without a response for a while. Absent: none. */
  readonly owing?: readonly NodeId[];
  /** Other members whose guest is a checkpoint of the primary's. Absent: none. */
  readonly passive?: readonly NodeId[];
  /** Other members that have a guest, whole or not. */
  readonly live: readonly NodeId[];
  /** Other members that may have a whole guest, also if nobody can reach them. */
  readonly holders: readonly NodeId[];
}

export type GuardEvent =
  | { readonly type: 'observed'; readonly now: Milliseconds; readonly observation: Observation }
  /** The service answers again. */
  | { readonly type: 'recovered'; readonly now: Milliseconds; readonly source: string }
  /** Somebody has seen to the host. */
  | { readonly type: 'mended'; readonly now: Milliseconds }
  /** A peer has said what its guest has; it repeats that while it lasts. */
  | {
      readonly type: 'peer';
      readonly now: Milliseconds;
      readonly node: NodeId;
      readonly plight: Plight;
    }
  | { readonly type: 'tick'; readonly now: Milliseconds; readonly facts: GuardFacts };

/**
 * note: nothing. leave: another member leads. freeze: the guest stands for good, and another goes on. heal: the guest is made a copy of
 * another's. boot: all guests boot anew. mend: the host counts like others again.
 */
export type Decision = 'note' | 'leave' | 'freeze' | 'heal' | 'boot' | 'mend';

export type GuardEffect =
  | {
      readonly type: 'decided';
      readonly decision: Decision;
      readonly because: Observation;
      readonly reason: string;
      /** How long it took from the observation on. */
      readonly afterMs: Milliseconds;
      /** leave: who is to lead. */
      readonly to?: NodeId;
    }
  /** What the other members are to know of this one. */
  | { readonly type: 'say'; readonly plight: Plight }
  /** Others had better lead, or need not care any more. */
  | { readonly type: 'doubt'; readonly doubtful: boolean };
