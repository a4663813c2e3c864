/**
 * Detects low load: the VM has sent and received little for a while, and no member needs attention. The
 * primary then lengthens the lease, so that all replicas can sleep. The cost is that a failover begins later.
 */
import type { Milliseconds } from '../consensus/types.js';
import { bounds } from '../lib/bounds.js';
import type { PlaneProgress } from '../ports/data-plane.js';

export type Traffic = Pick<PlaneProgress, 'framesHeard' | 'guestFrames' | 'heldSince' | 'lastOp'>;

/** `idle`: the VM has sent nothing, so no client would wait for a failover. */
export type Load = 'busy' | 'light' | 'idle';

export class LoadDetector {
  load: Load = 'busy';
  private readonly windowMs: Milliseconds;
  private window: (Traffic & { readonly since: Milliseconds }) | null = null;

  constructor(reportIntervalMs: Milliseconds) {
    this.windowMs = bounds.lowLoadReports * reportIntervalMs;
  }

  get isLow(): boolean {
    return this.load !== 'busy';
  }

  reset(): void {
    this.load = 'busy';
    this.window = null;
  }

  /** Called on every tick on which this replica may sleep. */
  watch(now: Milliseconds, { framesHeard, guestFrames, heldSince, lastOp }: Traffic): void {
    const { window } = this;
    if (window !== null) {
      const sent = guestFrames - window.guestFrames;
      const waits = heldSince !== null && now - heldSince >= bounds.streamLateMs;
      const received = Math.max(framesHeard - window.framesHeard, lastOp - window.lastOp);
      const busy = waits || Math.max(sent, received) >= bounds.lowLoadEntries;
      if (sent !== 0 && this.isLow) this.load = 'light';
      if (!busy && now - window.since < this.windowMs) return;
      this.load = busy ? 'busy' : sent === 0 ? 'idle' : 'light';
    }
    this.window = { since: now, framesHeard, guestFrames, heldSince, lastOp };
  }
}
