/**
 * Adaptive failure detection. A needless failover costs clients more than a short stall, so the configured times are
 * only the fastest: each false alarm doubles the lease, and a stable period halves it again.
 *
 * The factor, the stretch, travels in every heartbeat and its echo. The primary uses a stretched lease only when a majority
 * has echoed it (native/plane/gate.h), and a member waits by the stretch that it acknowledged last. A member that has
 * restarted has forgotten that, and waits by the highest.
 *
 * An idle VM gets a stretched lease too, so that its replicas can sleep. That ends with the idleness, and is not inherited.
 */
import type { CoreOptions, Milliseconds } from './types.js';

export type Waits = Pick<
  CoreOptions,
  'leaseMs' | 'driftMarginMs' | 'electionTimeoutMinMs' | 'electionTimeoutMaxMs'
>;

export interface AdaptiveLeaseOptions {
  /** A stretched lease is no longer, unless the configured one is long itself. The same on all members. */
  readonly ceilingMs: Milliseconds;
  /** A deposed primary that is back within so long was a false alarm. It asks for a longer lease for as long. */
  readonly falseAlarmMs: Milliseconds;
  readonly decayMs: Milliseconds;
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
  /** The stretch that the VM's idleness allows; 1: it is not idle. */
  readonly idle: number;
  /** The time since the last tick was planned. */
  readonly slept: boolean;
}

/** The stretch of an idle VM: the highest power of two that keeps its lease within `idleLeaseMs`. */
export function idleStretch(leaseMs: Milliseconds, idleLeaseMs: Milliseconds): number {
  return 2 ** Math.floor(Math.log2(Math.max(idleLeaseMs / leaseMs, 1)));
}

export class AdaptiveLease {
  /** What this replica leads by, or has acknowledged last. */
  stretch = 1;
  /** The stretch that false alarms have led to. It is lower only while the VM is idle. */
  adapted = 1;
  private readonly options: AdaptiveLeaseOptions;
  private alarm = { stretch: 1, until: -Infinity };
  private stableSince: Milliseconds | null = null;
  /** When this replica was last seen to hold a lease, and when that was to end. */
  private held = { at: -Infinity, endsAt: -Infinity };

  constructor(options: AdaptiveLeaseOptions) {
    this.options = options;
  }

  /** What this replica asks the primary for. */
  wanted(now: Milliseconds): number {
    return now < this.alarm.until ? this.alarm.stretch : 1;
  }

  /** `idle`: the stretch that the primary would ask for if the VM were idle. */
  follow(stretch: number, idle: number): void {
    this.stretch = stretch;
    this.adapted = stretch === idle ? Math.min(this.adapted, stretch) : stretch;
    this.stableSince = null;
  }

  /** This replica has lost its leadership without having handed it over. */
  deposed(now: Milliseconds): void {
    const { falseAlarmMs } = this.options;
    if (now - this.held.at < falseAlarmMs)
      this.alarm = { stretch: 2 * this.stretch, until: now + falseAlarmMs };
    this.held = { at: -Infinity, endsAt: -Infinity };
  }

  /** On every tick of a primary. */
  lead({ now, leaseMs, leaseEndsAt, wanted, idle, slept }: LeaseFacts): void {
    const before = this.adapted;
    // By the lease as it was at the last tick, so that a stall of this host counts.
    const closeCall = !slept && this.held.endsAt - now < (before * leaseMs) / 2;
    if (leaseEndsAt !== null && leaseEndsAt > now) this.held = { at: now, endsAt: leaseEndsAt };
    if (closeCall || this.stableSince === null) this.stableSince = now;
    const decayed = now - this.stableSince >= this.options.decayMs ? before / 2 : before;
    const highest = highestStretch(leaseMs, this.options.ceilingMs);
    this.adapted = Math.min(Math.max(decayed, wanted, this.wanted(now)), highest);
    if (this.adapted !== before) this.stableSince = now;
    const next = Math.min(Math.max(this.adapted, idle), highest);
    // A lower stretch shortens the lease at once. None of it would be left until the heartbeats are fast again.
    const lapses = leaseEndsAt !== null && leaseEndsAt - now < (this.stretch - next + 1 / 2) * leaseMs;
    const wakes = this.stretch > before && next < this.stretch;
    if (!(wakes && lapses)) this.stretch = next;
  }
}
