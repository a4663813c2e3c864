/**
 * Time in the core. A tick supplies `now`. A timeout is a named object with a deadline and a count of failed
 * attempts, which determines its back-off.
 */
import { assert } from '../lib/assert.js';
import type { Milliseconds } from './types.js';

/** Back-off doubles with each failed attempt up to this factor. */
const maxBackOffFactor = 4;

export class Timeout {
  readonly name: string;
  /** When it expires; null: not armed. */
  deadline: Milliseconds | null = null;
  /** Failed attempts since the last success. */
  attempts = 0;

  constructor(name: string) {
    this.name = name;
  }

  armAt(deadline: Milliseconds): void {
    assert(Number.isFinite(deadline), `timeout ${this.name} armed at ${deadline}`);
    this.deadline = deadline;
  }

  cancel(): void {
    this.deadline = null;
  }

  due(now: Milliseconds): boolean {
    return this.deadline !== null && now >= this.deadline;
  }

  /** Counts a failed attempt. */
  failed(): void {
    this.attempts++;
  }

  succeeded(): void {
    this.attempts = 0;
  }

  /** 1, 2, then always 4: the cap keeps the delay short once the network has recovered. */
  backOffFactor(): number {
    return Math.min(2 ** this.attempts, maxBackOffFactor);
  }
}

/** Uniform in [low, high). `random`: uniform in [0, 1). */
export function randomBetween(random: () => number, low: Milliseconds, high: Milliseconds): Milliseconds {
  assert(low <= high, `bounds ${low}, ${high} the wrong way round`);
  const draw = random();
  assert(draw >= 0 && draw < 1, `random() gave ${draw}`);
  return low + draw * (high - low);
}

/** Uniform between 0.5 and 1.5 times `base`, so that the retries of two replicas do not synchronise. */
export function jittered(random: () => number, base: Milliseconds): Milliseconds {
  return randomBetween(random, base * 0.5, base * 1.5);
}
