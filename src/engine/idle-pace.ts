/**
 * Lets an idle replica survey its guests less often than it ticks: the survey is the largest part of its CPU time.
 * Heartbeats, leases and election timeouts are not paced, and any activity restores the full rate at once.
 */
import type { Milliseconds } from '../consensus/types.js';
import { bounds } from '../lib/bounds.js';
import type { PlaneProgress } from '../ports/data-plane.js';

type Activity = Pick<PlaneProgress, 'lastOp' | 'deliveredOp' | 'heldSince'>;

export class IdlePace {
  private readonly intervalMs: Milliseconds;
  private activeAt: Milliseconds = -Infinity;
  private ranAt: Milliseconds = -Infinity;
  private lastOp = -1;

  constructor(reportIntervalMs: Milliseconds) {
    this.intervalMs = Math.min(bounds.idleSurveyMs, reportIntervalMs);
  }

  wake(now: Milliseconds): void {
    this.activeAt = now;
  }

  /** Whether this tick is to survey. `urgent`: it has to, but the replica stays idle. */
  isDue(now: Milliseconds, { lastOp, deliveredOp, heldSince }: Activity, urgent: boolean): boolean {
    if (lastOp !== this.lastOp || deliveredOp < lastOp || heldSince !== null) this.wake(now);
    this.lastOp = lastOp;
    const idle = now - this.activeAt >= bounds.idleAfterMs;
    if (idle && !urgent && now - this.ranAt < this.intervalMs) return false;
    this.ranAt = now;
    return true;
  }
}
