/**
 * Lets an idle replica tick and survey its guests less often. Each tick preempts a guest on the same CPU, and the survey is
 * the largest part of its CPU time. A rest never passes the election timeout, and any event restores the full rate.
 * Traffic that the data plane handles by itself is no event, unless its output is held for long.
 */
import type { Milliseconds } from '../consensus/types.js';
import { bounds } from '../lib/bounds.js';
import type { PlaneProgress } from '../ports/data-plane.js';

type Activity = Pick<PlaneProgress, 'heldSince'>;

export interface Deadlines extends Activity {
  /** When this replica would stand for election; null: it waits for no heartbeat. */
  readonly electionAt: Milliseconds | null;
  readonly leaseMs: Milliseconds;
}

export class IdlePace {
  /** From the last tick to the next. */
  restMs: Milliseconds = bounds.tickMs;
  /** Called when an event cuts a rest short. */
  onWake: () => void = () => undefined;
  private readonly intervalMs: Milliseconds;
  private activeAt: Milliseconds | null = null;
  private ranAt: Milliseconds = -Infinity;

  constructor(reportIntervalMs: Milliseconds) {
    this.intervalMs = Math.min(bounds.idleSurveyMs, reportIntervalMs);
  }

  wake(now: Milliseconds): void {
    this.activeAt = now;
    if (this.restMs <= bounds.tickMs) return;
    this.restMs = 0;
    this.onWake();
  }

  /** Whether this tick is to survey. `urgent`: it has to, but the replica stays idle. */
  isDue(now: Milliseconds, activity: Activity, urgent: boolean): boolean {
    if (this.isIdle(now, activity) && !urgent && now - this.ranAt < this.intervalMs) return false;
    this.ranAt = now;
    return true;
  }

  /** At the end of a tick: sets `restMs`. */
  rest(now: Milliseconds, deadlines: Deadlines): void {
    const { heldSince, electionAt, leaseMs } = deadlines;
    // `stallMs` and the election timeout are no shorter than the lease, and neither may take a rest for a stall.
    const longestMs = Math.min(bounds.idleTicks * bounds.tickMs, leaseMs / 2, this.intervalMs);
    const lateAt = (heldSince ?? now) + bounds.streamLateMs;
    const until = Math.min(now + longestMs, lateAt, electionAt ?? Infinity);
    this.restMs = Math.max(bounds.tickMs, this.isIdle(now, deadlines) ? Math.ceil(until - now) : 0);
  }

  private isIdle(now: Milliseconds, { heldSince }: Activity): boolean {
    this.activeAt ??= now;
    const waits = heldSince !== null && now - heldSince >= bounds.streamLateMs / 2;
    return !waits && now - this.activeAt >= bounds.idleAfterMs;
  }
}
