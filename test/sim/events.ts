/**
 * Requires that a run contains the situation that its test is about. A seed replays another history whenever the
 * simulator or the engine changes, so a run that merely passes proves nothing.
 */
import type { Test } from 'tap';

import { exchange } from './exchange.js';

/** Starts to observe one run, and calls `occurred` at each occurrence. Returns what stops the observation. */
export type Observer = (occurred: () => void) => (() => void)[];

type Method = (...parameters: never[]) => unknown;
type ParametersOf<M> = M extends (...parameters: infer P) => unknown ? P : never;
type ResultOf<M> = M extends (...parameters: never[]) => infer R ? R : never;

/** Calls `before` ahead of each call of a method, and the function that it returns, if any, with the result. */
export function spy<T extends object, K extends keyof T>(
  prototype: T,
  name: K,
  before: (self: T, ...parameters: ParametersOf<T[K]>) => ((result: ResultOf<T[K]>) => void) | void,
): () => void {
  const wrap = (method: T[K]): Method =>
    function (this: T, ...parameters) {
      const after = before(this, ...(parameters as unknown as ParametersOf<T[K]>));
      const result = (method as Method).apply(this, parameters);
      after?.(result as ResultOf<T[K]>);
      return result;
    };
  return exchange(prototype, name, (method) => wrap(method) as T[K]);
}

/** Returns how often the event occurs during `run`. */
async function occurrences(event: Observer, run: () => Promise<unknown>): Promise<number> {
  let count = 0;
  const stops = event(() => count++);
  try {
    await run();
  } finally {
    for (const stop of stops.reverse()) stop();
  }
  return count;
}

/** The rarest event occurs in about every fourth run of its scenario. */
const seedsMax = 30;

/** Runs the seeds from `firstSeed` on until the event has occurred. Every run must pass. */
export async function runUntil(
  t: Test,
  event: Observer,
  firstSeed: number,
  run: (seed: number) => Promise<unknown>,
): Promise<void> {
  for (let seed = firstSeed; seed < firstSeed + seedsMax; seed++) {
    if ((await occurrences(event, () => run(seed))) === 0) continue;
    t.pass(`the event occurs with seed ${seed}`);
    return;
  }
  t.fail(`the event occurs with none of ${seedsMax} seeds from ${firstSeed} on`);
}
