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
  /** The question is to be asked at once; it has been since, and is not answered yet. */
  private repeats: 'due' | 'asked' | null = null;

  /** `probe` never rejects; undefined: there is nothing to ask. */
  constructor(intervalMs: Milliseconds, probe: () => Promise<Result> | undefined) {
    this.intervalMs = intervalMs;
    this.probe = probe;
  }

  outstandingMs(now: Milliseconds): Milliseconds {
    return now - (this.sentAt ?? now);
  }

  /** The last `repeat` has been answered, or there was nothing to ask. */
  get isRepeated(): boolean {
    return this.repeats === null;
  }

  /** Asks as soon as no answer is outstanding. An answer to an earlier question does not count. */
  repeat(): void {
    this.repeats = 'due';
  }

  tick(now: Milliseconds, elapsedMs: Milliseconds): void {
    if (this.sentAt !== null) this.silentMs += elapsedMs;
    if (this.sentAt !== null || (now < this.nextAt && this.repeats === null)) return;
    this.nextAt = now + this.intervalMs;
    const answer = this.probe();
    if (answer !== undefined) this.sentAt = now;
    if (this.repeats === 'due') this.repeats = answer === undefined ? null : 'asked';
    void answer?.then((result) => {
      this.result = result;
      this.sentAt = null;
      this.silentMs = 0;
      if (this.repeats === 'asked') this.repeats = null;
    });
  }
}
