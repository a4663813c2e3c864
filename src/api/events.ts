/** A line of a node's journal: what was noticed, and what was done about it. */
import type { Decision, Scope, Severity } from '../guard/types.js';

/** Events of the VM as a whole, beside the guard's decisions. Their `source` is `cluster`. */
export type ClusterEvent = 'failover' | 'boot' | 'halt' | 'unprotected' | 'degraded' | 'protected';

export interface EventRecord {
  /** ISO 8601, for people to read. */
  readonly at: string;
  readonly node: string;
  readonly view: number;
  readonly source: string;
  readonly scope: Scope;
  readonly severity: Severity;
  readonly detail: string;
  readonly decision: Decision | ClusterEvent;
  readonly reason: string;
  /** From the observation to the decision. */
  readonly afterMs: number;
}
