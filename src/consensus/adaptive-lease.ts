/**
 * Adaptive failure detection. A needless failover costs clients more than a short stall, so the configured
 * timeouts are only the minimum: each false alarm doubles the lease, and a stable period halves it again.
 *
 * Every heartbeat and its echo carry this factor, the stretch. The primary uses a stretched lease only after
 * a majority has echoed it (native/plane/gate.h), and a backup waits by the stretch that it acknowledged
 * last. A restarted member has forgotten that value, so it assumes the highest.
 *
 * An idle VM also gets a stretched lease, so that its replicas can sleep. That stretch ends when the VM
 * wakes, and the next primary does not inherit it.
 */
import type { CoreOptions, Milliseconds } from './types.js';

export type Waits = Pick<
  CoreOptions,
  'leaseMs' | 'driftMarginMs' | 'electionTimeoutMinMs' | 'electionTimeoutMaxMs'
>;

export interface AdaptiveLeaseOptions {
  /** The limit of a stretched lease, unless the configured lease is itself long. Equal on all members. */
  readonly ceilingMs: Milliseconds;
  /**
   * A primary that is deposed within this time of holding a lease counts a false alarm, and requests a longer
   * lease for as long. So does one whose silent backup is back within this time.
   */
  readonly falseAlarmMs: Milliseconds;
  readonly decayMs: Milliseconds;
}

/** A long lease may still grow by this factor, up to this multiple of the ceiling. */
const longLeaseFactor = 4;

/** A power of two. It never increases with `leaseMs`, so it stays safe during a change of `timing`. */
export function highestStretch(leaseMs: Milliseconds, ceilingMs: Milliseconds): number {
  const forLong = Math.min(longLeaseFactor, (longLeaseFactor * ceilingMs) / leaseMs);
  return 2 ** Math.floor(Math.log2(Math.max(ceilingMs / leaseMs, forLong, 1)));
}

/** The election timeouts shift with the lease's expiry, and keep their spread. */
export function stretched(waits: Waits, stretch: number): Waits {
  const extraMs = (stretch - 1) * (waits.leaseMs + waits.driftMarginMs);
  return {
    leaseMs: stretch * waits.leaseMs,
    driftMarginMs: stretch * waits.driftMarginMs,
    electionTimeoutMinMs: waits.electionTimeoutMinMs + extraMs,
    electionTimeoutMaxMs: waits.electionTimeoutMaxMs + extraMs,
  };
}

/** The timeouts that a member assumes after a restart. */
export function longestWaits(waits: Waits, ceilingMs: Milliseconds): Waits {
  return stretched(waits, highestStretch(waits.leaseMs, ceilingMs));
}

export interface LeaseFacts {
  readonly now: Milliseconds;
  /** As configured. */
  readonly leaseMs: Milliseconds;
  /** null: there is no lease. */
  readonly leaseEndsAt: Milliseconds | null;
  /** The highest stretch that another member requests. */
  readonly wanted: number;
  /** The stretch that the VM's idleness allows; 1: it is not idle. */
  readonly idle: number;
  /** The gap since the last tick was a planned sleep. */
  readonly slept: boolean;
}

/** The stretch of an idle VM: the highest power of two that keeps its lease within `idleLeaseMs`. */
export function idleStretch(leaseMs: Milliseconds, idleLeaseMs: Milliseconds): number {
  return 2 ** Math.floor(Math.log2(Math.max(idleLeaseMs / leaseMs, 1)));
}

export class AdaptiveLease {
  /** The stretch that this replica leads with, or has acknowledged last. */
  stretch = 1;
  /** The stretch that false alarms account for. It is below `stretch` only while the VM is idle. */
  adapted = 1;
  private readonly options: AdaptiveLeaseOptions;
  private alarm = { stretch: 1, until: -Infinity };
  private stableSince: Milliseconds | null = null;
  /** When this replica was last seen to hold a lease, and that lease's expiry. */
  private held = { at: -Infinity, endsAt: -Infinity };

  constructor(options: AdaptiveLeaseOptions) {
    this.options = options;
  }

  /** The stretch that this replica requests from the primary. */
  wanted(now: Milliseconds): number {
    return now < this.alarm.until ? this.alarm.stretch : 1;
  }

  /** `idle`: the stretch that the primary would use if the VM were idle. */
  follow(stretch: number, idle: number): void {
    this.stretch = stretch;
    this.adapted = stretch === idle ? Math.min(this.adapted, stretch) : stretch;
    this.stableSince = null;
  }

  /** This replica has lost the leadership other than by a transfer. */
  deposed(now: Milliseconds): void {
    this.noteReturn(now, this.held.at, this.stretch);
    this.held = { at: -Infinity, endsAt: -Infinity };
  }

  /** A backup that counted as silent is back. */
  backupReturned(now: Milliseconds, lastActiveAt: Milliseconds): void {
    this.noteReturn(now, lastActiveAt, this.adapted);
  }

  /** On every tick of a primary. */
  lead({ now, leaseMs, leaseEndsAt, wanted, idle, slept }: LeaseFacts): void {
    const before = this.adapted;
    // Uses the lease of the previous tick, so that a stall of this host counts.
    const closeCall = !slept && this.held.endsAt - now < (before * leaseMs) / 2;
    if (leaseEndsAt !== null && leaseEndsAt > now) this.held = { at: now, endsAt: leaseEndsAt };
    if (closeCall || this.stableSince === null) this.stableSince = now;
    const decayed = now - this.stableSince >= this.options.decayMs ? before / 2 : before;
    const highest = highestStretch(leaseMs, this.options.ceilingMs);
    this.adapted = Math.min(Math.max(decayed, wanted, this.wanted(now)), highest);
    if (this.adapted !== before) this.stableSince = now;
    const next = Math.min(Math.max(this.adapted, idle), highest);
    // Lowering the stretch shortens the lease at once, so it could expire before the faster heartbeats renew
    // it.
    const lapses = leaseEndsAt !== null && leaseEndsAt - now < (this.stretch - next + 1 / 2) * leaseMs;
    const wakes = this.stretch > before && next < this.stretch;
    if (!(wakes && lapses)) this.stretch = next;
  }

  private noteReturn(now: Milliseconds, lastActiveAt: Milliseconds, stretch: number): void {
    const { falseAlarmMs } = this.options;
    if (now - lastActiveAt < falseAlarmMs) this.alarm = { stretch: 2 * stretch, until: now + falseAlarmMs };
  }
}
