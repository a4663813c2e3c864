/** A line of a node's journal: what was noticed, and what was done about it. */
import type { Decision, Scope, Severity } from '../../guard/types.js';
import type { DisruptionRecord } from '../../guest/disruptions.js';

/** Events of the VM as a whole, beside the guard's decisions. Their `source` is `cluster`. */
export type ClusterEvent =
  'failover' | 'boot' | 'migration' | 'halt' | 'unprotected' | 'degraded' | 'protected';

/** What a replica did, or was asked to do. These are journaled, and do not run `guard.notify`. */
export type ReplicaEvent =
  | 'start'
  | 'stop'
  | 'election'
  | 'step-down'
  | 'resync'
  | 'transfer'
  | 'request'
  | 'limit'
  | 'backup'
  | 'scrub'
  | DisruptionRecord['act'];

export interface EventRecord {
  /** ISO 8601, for people to read. */
  readonly at: string;
  readonly node: string;
  readonly view: number;
  readonly source: string;
  readonly scope: Scope;
  readonly severity: Severity;
  readonly detail: string;
  readonly decision: Decision | ClusterEvent | ReplicaEvent;
  readonly reason: string;
  /** From the observation to the decision. */
  readonly afterMs: number;
  /** How long it took. Absent: it has no duration. */
  readonly durationMs?: number;
}

const actTexts: Readonly<Record<DisruptionRecord['act'], (node: string) => string>> = {
  'end-guest': (node) => `the guest of ${node} is ended`,
  'power-button': () => "the VM's power button is pressed",
  'power-cut': () => "the VM's power is cut",
  boot: () => 'the VM is booted',
  'revoke-disks': () => 'disks may no longer boot the VM',
  freeze: (node) => `the guest of ${node} is frozen`,
};

/** The `reason` begins with the name of the cause. */
export function disruptionEvent(
  { act, cause, text, allowed }: DisruptionRecord,
  node: string,
): Pick<EventRecord, 'source' | 'severity' | 'detail' | 'decision' | 'reason'> {
  return {
    source: 'replica',
    severity: allowed ? 'corrected' : 'recoverable',
    detail: allowed ? actTexts[act](node) : `${act} is refused, because its reason does not hold`,
    decision: allowed ? act : 'note',
    reason: `${cause}: ${text}`,
  };
}

/** The last start or stop of the replica. Commands journal the end of a guest after its daemon has stopped. */
export function lastStartOrStop(events: readonly EventRecord[]): EventRecord | undefined {
  return events.findLast(({ decision }) => decision === 'start' || decision === 'stop') ?? events.at(-1);
}

/**
 * The end of a journal, from its first event at the time `from`; all of it if there is none. Finding the place by
 * equality keeps a reader from missing events when the host's clock is set back.
 */
export function eventsFrom(events: readonly EventRecord[], from: string | undefined): EventRecord[] {
  const first = events.findIndex(({ at }) => at === from);
  return events.slice(Math.max(first, 0));
}
