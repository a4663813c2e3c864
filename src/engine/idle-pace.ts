/**
 * Lets an idle replica tick and survey its guests less often. Each tick preempts a guest on the same CPU, and the survey is
 * the largest part of its CPU time. A rest never passes the election timeout, and any event restores the full rate.
 * Traffic that the data plane handles by itself is no event, unless its output is held for long.
 * In a lull (lull.ts) under a long lease, the replica sleeps for much longer, and surveys and reports on every other tick.
 */
import type { Milliseconds } from '../consensus/types.js';
import { bounds } from '../lib/bounds.js';
import type { PlaneProgress } from '../ports/data-plane.js';
import { Lull } from './lull.js';

type Activity = Pick<PlaneProgress, 'heldSince'>;

export interface Deadlines extends Activity {
  /** When this replica would stand for election; null: it waits for no heartbeat. */
  readonly electionAt: Milliseconds | null;
  readonly leaseMs: Milliseconds;
  readonly stretchedLeaseMs: Milliseconds;
}

/** Of a sleep, so that every other tick is due although some come early. */
const everyOther = 1.5;

export class IdlePace {
  /** From the last tick to the next. */
  restMs: Milliseconds = bounds.tickMs;
  /** Called when an event cuts a rest short. */
  onWake: () => void = () => undefined;
  readonly lull: Lull;
  private readonly intervalMs: Milliseconds;
  private readonly sleepMs: Milliseconds;
  private sleepsUntil: Milliseconds = -Infinity;
  private activeAt: Milliseconds | null = null;
  private ranAt: Milliseconds = -Infinity;

  constructor(reportIntervalMs: Milliseconds) {
    this.intervalMs = Math.min(bounds.idleSurveyMs, reportIntervalMs);
    this.sleepMs = bounds.sleepReports * reportIntervalMs;
    this.lull = new Lull(reportIntervalMs);
  }

  wake(now: Milliseconds): void {
    this.activeAt = now;
    this.lull.end();
    if (this.restMs <= bounds.tickMs) return;
    this.restMs = 0;
    this.onWake();
  }

  /** Something has come that the next tick may act on. It ends a sleep, but not the slow rate. */
  stir(): void {
    const sleeps = this.lull.holds;
    this.lull.end();
    if (!sleeps) return;
    this.restMs = 0;
    this.onWake();
  }

  /** The time since the last tick was a sleep that has ended on time, and no stall. */
  hasSlept(now: Milliseconds): boolean {
    return now <= this.sleepsUntil + bounds.idleTicks * bounds.tickMs;
  }

  /** Whether this tick is to survey. `urgent`: it has to, but the replica stays idle. */
  isDue(now: Milliseconds, activity: Activity, urgent: boolean): boolean {
    const intervalMs = this.hasSlept(now) && this.lull.holds ? this.sleepMs * everyOther : this.intervalMs;
    if (this.isIdle(now, activity) && !urgent && now - this.ranAt < intervalMs) return false;
    this.ranAt = now;
    return true;
  }

  /** At the end of a tick: sets `restMs`. */
  rest(now: Milliseconds, deadlines: Deadlines): void {
    const { heldSince, electionAt, leaseMs, stretchedLeaseMs } = deadlines;
    const sleeps = this.lull.holds && stretchedLeaseMs >= bounds.idleLeaseMs;
    // `stallMs` and the election timeout are no shorter than the lease, and neither may take a rest for a stall.
    const longestMs = Math.min(bounds.idleTicks * bounds.tickMs, leaseMs / 2, this.intervalMs);
    const lateAt = (heldSince ?? now) + bounds.streamLateMs;
    const wanted = sleeps ? now + this.sleepMs : Math.min(now + longestMs, lateAt);
    const until = Math.min(wanted, electionAt ?? Infinity);
    this.restMs = Math.max(bounds.tickMs, this.isIdle(now, deadlines) ? Math.ceil(until - now) : 0);
    this.sleepsUntil = sleeps ? now + this.restMs : -Infinity;
  }

  private isIdle(now: Milliseconds, { heldSince }: Activity): boolean {
    this.activeAt ??= now;
    const waits = heldSince !== null && now - heldSince >= bounds.streamLateMs / 2;
    return !waits && now - this.activeAt >= bounds.idleAfterMs;
  }
}
