/**
 * Finds that a VM is idle: it has sent nothing and received little for a while, and no member needs attention.
 * Its primary then stretches the lease, so that all replicas can sleep. A failover that no client waits for begins later.
 */
import type { Milliseconds } from '../consensus/types.js';
import { bounds } from '../lib/bounds.js';
import type { PlaneProgress } from '../ports/data-plane.js';

export type Traffic = Pick<PlaneProgress, 'guestFrames' | 'heldSince' | 'lastOp'>;

export class Lull {
  holds = false;
  private readonly windowMs: Milliseconds;
  private window: (Traffic & { readonly since: Milliseconds }) | null = null;

  constructor(reportIntervalMs: Milliseconds) {
    this.windowMs = bounds.lullReports * reportIntervalMs;
  }

  end(): void {
    this.holds = false;
    this.window = null;
  }

  /** On every tick. */
  watch(now: Milliseconds, { guestFrames, heldSince, lastOp }: Traffic): void {
    const { window } = this;
    if (window !== null) {
      const sends = guestFrames !== window.guestFrames || heldSince !== null;
      const busy = sends || lastOp - window.lastOp >= bounds.lullEntries;
      if (!busy && now - window.since < this.windowMs) return;
      this.holds = !busy;
    }
    this.window = { since: now, guestFrames, heldSince, lastOp };
  }
}
