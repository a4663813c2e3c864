/** The failures of a BMC that are worth another attempt. Any other error is final: repeating a wrong password locks the account. */
import { setTimeout as delay } from 'node:timers/promises';

import { bounds } from '../lib/bounds.js';

/** The BMC was busy or unreachable, and has done nothing. */
export class TransientError extends Error {
  readonly retryAfterMs: number;

  constructor(message: string, retryAfterMs = 0) {
    super(message);
    this.retryAfterMs = retryAfterMs;
  }
}

/** A command was sent and no response came: the BMC may have executed it. */
export class UnconfirmedError extends TransientError {}

/** Returns false if `signal` ends the wait. */
export function pause(milliseconds: number, signal: AbortSignal): Promise<boolean> {
  return delay(milliseconds, true, { signal }).catch(() => false);
}

/** Waits after the failure of attempt `attempt` (from 1). Returns whether to try again. */
export async function backOff(error: unknown, attempt: number, signal: AbortSignal): Promise<boolean> {
  if (!(error instanceof TransientError)) return false;
  const waitMs = Math.max(error.retryAfterMs, bounds.powerPollMs * 2 ** (attempt - 1));
  return await pause(Math.min(waitMs, bounds.bmcBackOffMaxMs), signal);
}

/** For requests that are harmless however late they come. Rejects with the last failure. */
export async function retrying<T>(
  request: () => Promise<T>,
  signal: AbortSignal,
  attemptsMax = Infinity,
): Promise<T> {
  for (let attempt = 1; ; attempt++) {
    try {
      return await request();
    } catch (error) {
      if (attempt >= attemptsMax || !(await backOff(error, attempt, signal))) throw error;
    }
  }
}
