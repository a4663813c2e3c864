/**
 * A primary's round trip to its nearest majority, from the renewals of its lease. A lease counts from when its heartbeat
 * was sent, so it is of use only if it is longer than that.
 */
import type { Milliseconds } from './types.js';

/** The third lowest of eight renewals counts, so a stall is no slow link, and jitter hides none. */
const samplesKept = 8;
const rank = 2;
const roundTripsPerLease = 2;

export interface Renewal {
  readonly now: Milliseconds;
  /** When the newest heartbeat that a majority has acknowledged was sent; null: there is none. */
  readonly sentAt: Milliseconds | null;
  /** No two heartbeats are further apart. */
  readonly intervalMs: Milliseconds;
}

export class RoundTrip {
  /** 0: not known. */
  ms: Milliseconds = 0;
  private readonly samples: Milliseconds[] = [];
  private sentAt: Milliseconds = -Infinity;
  private tickedAt: Milliseconds = -Infinity;

  /** On every tick. */
  observe({ now, sentAt, intervalMs }: Renewal): void {
    const uncertaintyMs = Math.min(now - this.tickedAt, intervalMs);
    this.tickedAt = now;
    if (sentAt === null) this.ms = this.samples.length = 0;
    if (sentAt === null || sentAt <= this.sentAt) return;
    this.sentAt = sentAt;
    // The acknowledgement came at some time since the last tick. The estimate moves only as far as it must.
    const mostMs = now - sentAt;
    if (this.samples.push(Math.min(Math.max(this.ms, mostMs - uncertaintyMs), mostMs)) < samplesKept) return;
    this.ms = Math.max(0, this.samples.toSorted((a, b) => a - b)[rank]!);
    this.samples.shift();
  }

  /** The lowest stretch that suits it. */
  stretchFor(leaseMs: Milliseconds): number {
    return 2 ** Math.ceil(Math.log2(Math.max((roundTripsPerLease * this.ms) / leaseMs, 1)));
  }
}
