/**
 * Lowers the rate at which an idle replica ticks and evaluates all members' state (the survey). Each tick
 * preempts a guest on the same CPU, and the survey is the largest part of a tick's CPU time.
 *
 * A rest is the time between two ticks. It never extends past the election timeout, and any event restores
 * the full rate. Traffic that the data plane handles by itself is not an event, unless its output is held for
 * long. Under low load (load-detector.ts) a replica sleeps until its next report, and the data plane watches
 * the lease for it.
 */
import { isSlow } from '../backups/lag.js';
import type { Milliseconds } from '../consensus/types.js';
import { bounds } from '../lib/bounds.js';
import type { PlaneProgress } from '../ports/data-plane.js';
import { LoadDetector } from './load-detector.js';

interface Activity extends Pick<PlaneProgress, 'heldSince'>, Partial<Pick<PlaneProgress, 'lagMs'>> {
  readonly stream?: Pick<PlaneProgress['stream'], 'fed'>;
}

export interface Deadlines extends Activity {
  /** When this replica would start an election; null: it is not waiting for a heartbeat. */
  readonly electionAt: Milliseconds | null;
  /**
   * The current, possibly lengthened lease. The data plane tolerates that long between ticks
   * (native/plane/gate.h).
   */
  readonly leaseMs: Milliseconds;
  /** The host is short of CPU. Output is then always late, and more ticks would only delay it further. */
  readonly starved?: boolean;
}

export class IdlePace {
  /** The time from the last tick to the next. */
  restMs: Milliseconds = bounds.tickMs;
  /** Called when an event cuts the wait for the next tick short. */
  onWake: () => void = () => undefined;
  readonly loadDetector: LoadDetector;
  private readonly reportIntervalMs: Milliseconds;
  private busyRestMs: Milliseconds = bounds.tickMs;
  private restsUntil: Milliseconds = -Infinity;
  private activeAt: Milliseconds | null = null;
  private ranAt: Milliseconds = -Infinity;

  constructor(reportIntervalMs: Milliseconds) {
    this.reportIntervalMs = reportIntervalMs;
    this.loadDetector = new LoadDetector(reportIntervalMs);
  }

  /** The time between two ticks under low load; 0: the load is not low. */
  get sleepMs(): Milliseconds {
    if (!this.loadDetector.isLow) return 0;
    return Math.min(bounds.sleepReports * this.reportIntervalMs, bounds.sleepMaxMs);
  }

  wake(now: Milliseconds): void {
    this.activeAt = now;
    this.requestTick();
  }

  /**
   * Requests a prompt tick, because something has happened that it may act on. Ends the wait between ticks
   * and the low-load period. Unlike `wake`, it leaves the replica idle.
   */
  requestTick(): void {
    this.loadDetector.reset();
    this.ranAt = -Infinity;
    if (this.restMs <= this.busyRestMs) return;
    this.restMs = 0;
    this.onWake();
  }

  /**
   * Called when the data plane ends a sleep at the time `at`. A tick that comes much later counts as stalled.
   */
  wasDue(at: Milliseconds): void {
    this.restsUntil = Math.min(this.restsUntil, at);
  }

  /** Whether the time since the last tick was a planned wait that ended on time, and not a stall. */
  hasRested(now: Milliseconds): boolean {
    return now <= this.restsUntil + bounds.restSlackMs;
  }

  isIdle(now: Milliseconds, { heldSince, stream, lagMs = [] }: Activity): boolean {
    this.activeAt ??= now;
    // Large checkpoints hold output for longer, and there is nothing to decide until a backup is slow.
    const streams = (stream?.fed ?? 0) !== 0 && !lagMs.some(isSlow);
    const waits = now - (heldSince ?? now) >= (streams ? this.reportIntervalMs : bounds.streamLateMs);
    return !waits && now - this.activeAt >= bounds.idleAfterMs;
  }

  /**
   * Whether this tick should evaluate all members' state. `urgent` demands that, but leaves the replica idle.
   */
  isDue(now: Milliseconds, activity: Activity, urgent: boolean): boolean {
    if (this.isIdle(now, activity) && !urgent && now - this.ranAt < this.reportIntervalMs) return false;
    this.ranAt = now;
    return true;
  }

  /** Sets the time until the next tick (`restMs`). Called at the end of a tick. */
  rest(now: Milliseconds, deadlines: Deadlines): void {
    const { electionAt, leaseMs } = deadlines;
    const longestMs = bounds.restReports * this.reportIntervalMs;
    const wantedMs = Math.ceil(Math.min(longestMs, leaseMs, (electionAt ?? Infinity) - now));
    const busyMs = deadlines.starved === true ? Math.min(wantedMs, bounds.shortageTickMs) : 0;
    const idleMs = Math.max(this.sleepMs, wantedMs);
    this.restMs = Math.max(bounds.tickMs, this.isIdle(now, deadlines) ? idleMs : busyMs);
    this.busyRestMs = Math.max(bounds.tickMs, busyMs);
    this.restsUntil = this.restMs > bounds.tickMs ? now + this.restMs : -Infinity;
  }
}
