/** Ctrl-C and the time limit of the self-test, for every step that waits. */
import { bounds } from '../../lib/bounds.js';
import { FalconError } from '../../lib/errors.js';
import { Interrupt } from '../../lib/interrupt.js';
import { monotonicMs } from '../../lib/time.js';

export class Deadline extends Interrupt {
  private readonly endMs: number;

  constructor(limitMs: number) {
    super();
    this.endMs = monotonicMs() + limitMs;
  }

  get leftMs(): number {
    return Math.max(Math.ceil(this.endMs - monotonicMs()), 0);
  }

  /** Errors: INTERRUPTED, SELFTEST_FAILED. */
  override check(): void {
    super.check();
    if (this.leftMs === 0) throw new FalconError('SELFTEST_FAILED', 'the time of --timeout has run out');
  }

  /** Stops waiting for `work` when `check` throws, so it must be harmless to leave it running. */
  async within<T>(work: Promise<T>): Promise<T> {
    const ended = Promise.allSettled([work]);
    while ((await Promise.race([ended, this.pause(bounds.statusWatchMs)])) === undefined) this.check();
    return work;
  }
}
