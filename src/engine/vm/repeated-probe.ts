/** A question that is asked at intervals, one at a time, and for how long its answer has been outstanding. */
import type { Milliseconds } from '../../consensus/types.js';

export class RepeatedProbe<Result> {
  /** Of the last answer. */
  result: Result | undefined;
  silentMs: Milliseconds = 0;
  private readonly intervalMs: Milliseconds;
  private readonly ask: () => Promise<Result> | undefined;
  private waiting = false;
  private nextAt: Milliseconds = 0;

  /** `ask` never rejects; undefined: there is nothing to ask. */
  constructor(intervalMs: Milliseconds, ask: () => Promise<Result> | undefined) {
    this.intervalMs = intervalMs;
    this.ask = ask;
  }

  tick(now: Milliseconds, elapsedMs: Milliseconds): void {
    if (this.waiting) this.silentMs += elapsedMs;
    if (this.waiting || now < this.nextAt) return;
    this.nextAt = now + this.intervalMs;
    const answer = this.ask();
    this.waiting = answer !== undefined;
    void answer?.then((result) => {
      this.result = result;
      this.waiting = false;
      this.silentMs = 0;
    });
  }
}
