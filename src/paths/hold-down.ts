/** How long a path must work again before traffic returns to it. That doubles with each failure, so a flapping path is left alone. */
import { bounds } from '../lib/bounds.js';

export class HoldDown {
  private failures = 0;
  private failedAt = -Infinity;

  get ms(): number {
    return Math.min(bounds.pathHoldMinMs * 2 ** Math.max(this.failures - 1, 0), bounds.pathHoldMaxMs);
  }

  /** The path has failed while it was in use. */
  failed(now: number): void {
    this.failures = now - this.failedAt > 2 * bounds.pathHoldMaxMs ? 1 : this.failures + 1;
    this.failedAt = now;
  }
}
