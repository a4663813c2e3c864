/** Events that a replica reports about itself, for the journal, the metrics and failure detection. */
import type { Milliseconds, NodeId, Role } from '../consensus/types.js';
import type { DisruptionRecord } from '../guest/disruptions.js';
import type { TransferRecord } from '../transfer/types.js';
import type { View } from '../wire/viewstamp.js';

export type ElectionCause =
  /** This replica has known no primary since it started. */
  | { readonly type: 'startup' }
  /** The primary asked this replica to start an election, for a leadership transfer. */
  | { readonly type: 'transfer'; readonly from: NodeId }
  /** The primary's heartbeats stopped. */
  | { readonly type: 'timeout'; readonly of: NodeId }
  /** This replica was the last primary, and had stepped down. */
  | { readonly type: 'regained' };

export type Activity =
  | { readonly type: 'candidate' }
  /** `durationMs`: the time since this replica last had a primary, or since it started. */
  | { readonly type: 'elected'; readonly cause: ElectionCause; readonly durationMs: Milliseconds }
  | { readonly type: 'stepped-down'; readonly reason: string }
  /** A resync with this replica as its source has ended. */
  | { readonly type: 'session'; readonly record: TransferRecord }
  | { readonly type: 'disruption'; readonly record: DisruptionRecord };

/** Turns changes of role into elections with a cause and a duration. */
export class ElectionWatch {
  private readonly self: NodeId;
  private role: Role = 'backup';
  private lastPrimary: NodeId | null = null;
  private lastLedAt: Milliseconds;
  private invited: { readonly from: NodeId; readonly view: View } | null = null;

  constructor(self: NodeId, now: Milliseconds) {
    this.self = self;
    this.lastLedAt = now;
  }

  heartbeat(from: NodeId, at: Milliseconds): void {
    this.lastPrimary = from;
    this.lastLedAt = at;
  }

  /**
   * Records that the primary of `view` has sent `timeout-now`, which asks this replica to start an election.
   */
  invite(from: NodeId, view: View): void {
    this.invited = { from, view };
  }

  roleChanged(now: Milliseconds, role: Role, view: View, reason: string): Activity | null {
    const before = this.role;
    this.role = role;
    if (role === before) return null;
    if (role === 'primary')
      return { type: 'elected', cause: this.causeOf(view), durationMs: now - this.lastLedAt };
    if (before !== 'primary') return role === 'candidate' ? { type: 'candidate' } : null;
    this.heartbeat(this.self, now);
    return { type: 'stepped-down', reason };
  }

  private causeOf(view: View): ElectionCause {
    if (this.invited?.view === view - 1) return { type: 'transfer', from: this.invited.from };
    if (this.lastPrimary === null) return { type: 'startup' };
    return this.lastPrimary === this.self ? { type: 'regained' } : { type: 'timeout', of: this.lastPrimary };
  }
}
