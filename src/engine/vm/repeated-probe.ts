/** A question that is asked at intervals, one at a time, and for how long its answer has been outstanding. */
import type { Milliseconds } from '../../consensus/types.js';

export class RepeatedProbe<Result> {
  /** Of the last answer. */
  result: Result | undefined;
  /** As far as `tick` has counted it. */
  silentMs: Milliseconds = 0;
  private readonly intervalMs: Milliseconds;
  private readonly probe: () => Promise<Result> | undefined;
  /** null: no answer is outstanding. */
  private sentAt: Milliseconds | null = null;
  private nextAt: Milliseconds = 0;

  /** `probe` never rejects; undefined: there is nothing to ask. */
  constructor(intervalMs: Milliseconds, probe: () => Promise<Result> | undefined) {
    this.intervalMs = intervalMs;
    this.probe = probe;
  }

  outstandingMs(now: Milliseconds): Milliseconds {
    return now - (this.sentAt ?? now);
  }

  tick(now: Milliseconds, elapsedMs: Milliseconds): void {
    if (this.sentAt !== null) this.silentMs += elapsedMs;
    if (this.sentAt !== null || now < this.nextAt) return;
    this.nextAt = now + this.intervalMs;
    const answer = this.probe();
    if (answer !== undefined) this.sentAt = now;
    void answer?.then((result) => {
      this.result = result;
      this.sentAt = null;
      this.silentMs = 0;
    });
  }
}
