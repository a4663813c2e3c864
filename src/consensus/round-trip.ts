/**
 * Estimates the primary's round-trip time to its nearest majority from lease renewals. A lease starts when
 * its heartbeat is sent, so it is useful only if it exceeds that time.
 */
import type { Milliseconds } from './types.js';

/**
 * The estimate is the third lowest of eight samples: a stall does not look like a slow link, and jitter does
 * not hide one.
 */
const samplesKept = 8;
const rank = 2;
const roundTripsPerLease = 2;

export interface Renewal {
  readonly now: Milliseconds;
  /** When the newest heartbeat that a majority has acknowledged was sent; null: there is none. */
  readonly sentAt: Milliseconds | null;
  /** The longest gap between two heartbeats. */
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
    // The acknowledgement arrived at some time since the last tick. The sample is the value in that range
    // that is closest to the estimate.
    const mostMs = now - sentAt;
    if (this.samples.push(Math.min(Math.max(this.ms, mostMs - uncertaintyMs), mostMs)) < samplesKept) return;
    this.ms = Math.max(0, this.samples.toSorted((a, b) => a - b)[rank]!);
    this.samples.shift();
  }

  /** The lowest stretch with which the lease covers `roundTripsPerLease` round trips. */
  stretchFor(leaseMs: Milliseconds): number {
    return 2 ** Math.ceil(Math.log2(Math.max((roundTripsPerLease * this.ms) / leaseMs, 1)));
  }
}
