/** A line of a node's journal: what was noticed, and what was done about it. */
import type { Decision, Scope, Severity } from '../../guard/types.js';

/** Events of the VM as a whole, beside the guard's decisions. Their `source` is `cluster`. */
export type ClusterEvent = 'failover' | 'boot' | 'halt' | 'unprotected' | 'degraded' | 'protected';

/** What a replica did, or was asked to do. These are journaled, and do not run `guard.notify`. */
export type ReplicaEvent =
  'start' | 'stop' | 'election' | 'step-down' | 'resync' | 'transfer' | 'request' | 'limit' | 'backup';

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

/**
 * The end of a journal, from its first event at the time `from`; all of it if there is none. Finding the place by
 * equality keeps a reader from missing events when the host's clock is set back.
 */
export function eventsFrom(events: readonly EventRecord[], from: string | undefined): EventRecord[] {
  const first = events.findIndex(({ at }) => at === from);
  return events.slice(Math.max(first, 0));
}
