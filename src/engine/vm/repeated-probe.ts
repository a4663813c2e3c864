/** Runs a probe at intervals, one at a time, and measures how long its answer has been outstanding. */
import type { Milliseconds } from '../../consensus/types.js';

export class RepeatedProbe<Result> {
  /** The result of the last completed probe. */
  result: Result | undefined;
  /** How long the current probe has been unanswered, as the sum of the `elapsedMs` passed to `tick`. */
  silentMs: Milliseconds = 0;
  private readonly intervalMs: Milliseconds;
  private readonly probe: () => Promise<Result> | undefined;
  /** null: no answer is outstanding. */
  private sentAt: Milliseconds | null = null;
  private nextAt: Milliseconds = 0;
  /**
   * The extra probe that `repeat()` has requested. `due`: it has yet to be sent. `asked`: it was sent, and is
   * not answered yet.
   */
  private repeats: 'due' | 'asked' | null = null;

  /** `probe` must never reject. It returns undefined if there is nothing to probe. */
  constructor(intervalMs: Milliseconds, probe: () => Promise<Result> | undefined) {
    this.intervalMs = intervalMs;
    this.probe = probe;
  }

  outstandingMs(now: Milliseconds): Milliseconds {
    return now - (this.sentAt ?? now);
  }

  /** Whether the last `repeat` has been answered, or had nothing to probe. */
  get isRepeated(): boolean {
    return this.repeats === null;
  }

  /** Probes again as soon as no answer is outstanding. The answer to an earlier probe does not count. */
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
