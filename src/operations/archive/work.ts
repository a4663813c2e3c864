/** Progress, cancellation and the rate limit for the long reads of a backup or a repository. */
import { setImmediate } from 'node:timers/promises';

import type { Advance } from '../../adapters/archive/qcow2-chain.js';
import { bounds } from '../../lib/bounds.js';
import { mebibyte } from '../../lib/disks.js';
import { monotonicMs, sleep } from '../../lib/time.js';
import type { StepProgress } from '../progress.js';

/** A leaky bucket. An idle time earns only a short burst. */
export class RateLimit {
  private readonly bytesPerMs: number;
  private throttledUntilMs = -Infinity;

  constructor(mibPerSecond: number) {
    this.bytesPerMs = (mibPerSecond * mebibyte) / 1000;
  }

  /** How long to wait after `bytes`. */
  delayMs(bytes: number, nowMs: number): number {
    this.throttledUntilMs =
      Math.max(this.throttledUntilMs, nowMs - bounds.backupBurstMs) + bytes / this.bytesPerMs;
    return Math.max(this.throttledUntilMs - nowMs, 0);
  }
}

export class Work {
  readonly onProgress: StepProgress;
  private readonly limit: RateLimit | null;
  private yieldAtMs = 0;

  /** `rate`: in MiB/s; null: unlimited. */
  constructor(onProgress: StepProgress, rate: number | null = null) {
    this.onProgress = onProgress;
    this.limit = rate === null ? null : new RateLimit(rate);
  }

  step(text: string, ofBytes?: number): Advance {
    let done = 0;
    return async (bytes) => {
      this.onProgress(text, (done += bytes), ofBytes);
      await this.pace(bytes);
    };
  }

  async *throttle(stream: AsyncIterable<Buffer>): AsyncGenerator<Buffer> {
    for await (const chunk of stream) {
      yield chunk;
      await this.pace(chunk.length);
    }
  }

  private async pace(bytes: number): Promise<void> {
    const now = monotonicMs();
    const delayMs = this.limit?.delayMs(bytes, now) ?? 0;
    if (delayMs > 0) return sleep(delayMs);
    if (now < this.yieldAtMs) return;
    // Between synchronous reads, signals need a turn of the event loop.
    this.yieldAtMs = now + bounds.pollMs;
    await setImmediate();
  }
}
