/** A question that is asked at intervals, one at a time, and for how long its answer has been outstanding. */
import type { Milliseconds } from '../../consensus/types.js';

export class RepeatedProbe<Result> {
  /** Of the last answer. */
  result: Result | undefined;
  /** As far as `tick` has counted it. */
  silentMs: Milliseconds = 0;
  private readonly intervalMs: Milliseconds;
  private readonly ask: () => Promise<Result> | undefined;
  /** null: no answer is outstanding. */
  private askedAt: Milliseconds | null = null;
  private nextAt: Milliseconds = 0;

  /** `ask` never rejects; undefined: there is nothing to ask. */
  constructor(intervalMs: Milliseconds, ask: () => Promise<Result> | undefined) {
    this.intervalMs = intervalMs;
    this.ask = ask;
  }

  outstandingMs(now: Milliseconds): Milliseconds {
    return now - (this.askedAt ?? now);
  }

  tick(now: Milliseconds, elapsedMs: Milliseconds): void {
    if (this.askedAt !== null) this.silentMs += elapsedMs;
    if (this.askedAt !== null || now < this.nextAt) return;
    this.nextAt = now + this.intervalMs;
    const answer = this.ask();
    if (answer !== undefined) this.askedAt = now;
    void answer?.then((result) => {
      this.result = result;
      this.askedAt = null;
      this.silentMs = 0;
    });
  }
}
