/**
 * Adaptive failure detection. A needless failover costs clients more than a short stall, so the configured times are
 * only the fastest: each false alarm doubles the lease, and calm halves it again.
 *
 * The factor, the stretch, travels in every heartbeat and its echo. The primary uses a stretched lease only when a majority
 * has echoed it (native/plane/gate.h), and a member waits by the stretch that it acknowledged last. A member that has
 * restarted has forgotten that, and waits by the highest.
 */
import type { CoreOptions, Milliseconds } from './types.js';

export type Waits = Pick<
  CoreOptions,
  'leaseMs' | 'driftMarginMs' | 'electionTimeoutMinMs' | 'electionTimeoutMaxMs'
>;

export interface PatienceOptions {
  /** A stretched lease is no longer, unless the configured one is long itself. The same on all members. */
  readonly ceilingMs: Milliseconds;
  /** A deposed primary that is back within so long was a false alarm. It asks for a longer lease for as long. */
  readonly falseAlarmMs: Milliseconds;
  readonly calmMs: Milliseconds;
}

/** A long lease may grow by this factor, up to so many ceilings. */
const longLeaseFactor = 4;

/** A power of two. It never grows with the lease, so it is safe throughout a change of `timing`. */
export function highestStretch(leaseMs: Milliseconds, ceilingMs: Milliseconds): number {
  const forLong = Math.min(longLeaseFactor, (longLeaseFactor * ceilingMs) / leaseMs);
  return 2 ** Math.floor(Math.log2(Math.max(ceilingMs / leaseMs, forLong, 1)));
}

/** Election timeouts move with the end of the lease, and keep their spread. */
export function stretched(waits: Waits, stretch: number): Waits {
  const extraMs = (stretch - 1) * (waits.leaseMs + waits.driftMarginMs);
  return {
    leaseMs: stretch * waits.leaseMs,
    driftMarginMs: stretch * waits.driftMarginMs,
    electionTimeoutMinMs: waits.electionTimeoutMinMs + extraMs,
    electionTimeoutMaxMs: waits.electionTimeoutMaxMs + extraMs,
  };
}

/** What a member waits for after a restart. */
export function longestWaits(waits: Waits, ceilingMs: Milliseconds): Waits {
  return stretched(waits, highestStretch(waits.leaseMs, ceilingMs));
}

export interface LeaseFacts {
  readonly now: Milliseconds;
  /** As configured. */
  readonly leaseMs: Milliseconds;
  /** null: there is no lease. */
  readonly leaseEndsAt: Milliseconds | null;
  /** The highest stretch that another member asks for. */
  readonly wanted: number;
}

export class Patience {
  /** What this replica leads by, or has acknowledged last. */
  stretch = 1;
  private readonly options: PatienceOptions;
  private alarm = { stretch: 1, until: -Infinity };
  private calmSince: Milliseconds | null = null;
  /** When this replica was last seen to hold a lease, and when that was to end. */
  private held = { at: -Infinity, endsAt: -Infinity };

  constructor(options: PatienceOptions) {
    this.options = options;
  }

  /** What this replica asks the primary for. */
  wanted(now: Milliseconds): number {
    return now < this.alarm.until ? this.alarm.stretch : 1;
  }

  follow(stretch: number): void {
    this.stretch = stretch;
    this.calmSince = null;
  }

  /** This replica has lost its leadership without having handed it over. */
  deposed(now: Milliseconds): void {
    const { falseAlarmMs } = this.options;
    if (now - this.held.at < falseAlarmMs)
      this.alarm = { stretch: 2 * this.stretch, until: now + falseAlarmMs };
    this.held = { at: -Infinity, endsAt: -Infinity };
  }

  /** On every tick of a primary. */
  lead({ now, leaseMs, leaseEndsAt, wanted }: LeaseFacts): void {
    const before = this.stretch;
    // By the lease as it was at the last tick, so that a stall of this host counts.
    const closeCall = this.held.endsAt - now < (before * leaseMs) / 2;
    if (leaseEndsAt !== null && leaseEndsAt > now) this.held = { at: now, endsAt: leaseEndsAt };
    if (closeCall || this.calmSince === null) this.calmSince = now;
    const eased = now - this.calmSince >= this.options.calmMs ? before / 2 : before;
    const highest = highestStretch(leaseMs, this.options.ceilingMs);
    this.stretch = Math.min(Math.max(eased, wanted, this.wanted(now)), highest);
    if (this.stretch !== before) this.calmSince = now;
  }
}
