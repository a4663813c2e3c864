/**
 * Lets an idle replica survey its guests less often than it ticks: the survey is the largest part of its CPU time.
 * Heartbeats, leases and election timeouts are not paced, and any event restores the full rate at once. Traffic that
 * the data plane handles by itself is no event, unless its output is held for long.
 */
import type { Milliseconds } from '../consensus/types.js';
import { bounds } from '../lib/bounds.js';
import type { PlaneProgress } from '../ports/data-plane.js';

type Activity = Pick<PlaneProgress, 'heldSince'>;

export class IdlePace {
  private readonly intervalMs: Milliseconds;
  private activeAt: Milliseconds | null = null;
  private ranAt: Milliseconds = -Infinity;

  constructor(reportIntervalMs: Milliseconds) {
    this.intervalMs = Math.min(bounds.idleSurveyMs, reportIntervalMs);
  }

  wake(now: Milliseconds): void {
    this.activeAt = now;
  }

  /** Whether this tick is to survey. `urgent`: it has to, but the replica stays idle. */
  isDue(now: Milliseconds, { heldSince }: Activity, urgent: boolean): boolean {
    const waits = heldSince !== null && now - heldSince >= bounds.streamLateMs / 2;
    this.activeAt ??= now;
    const idle = now - this.activeAt >= bounds.idleAfterMs;
    if (idle && !urgent && !waits && now - this.ranAt < this.intervalMs) return false;
    this.ranAt = now;
    return true;
  }
}
