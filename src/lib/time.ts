/** Waiting, for everything outside the pure cores. */

export function sleep(milliseconds: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, milliseconds));
}

/** Fires when `signal` does, or `milliseconds` from now with the reason "no answer in time". */
export function limited(signal: AbortSignal, milliseconds: number): AbortSignal {
  const controller = new AbortController();
  const end = (): void => {
    clearTimeout(timer);
    signal.removeEventListener('abort', end);
    controller.abort(signal.aborted ? signal.reason : new Error('no answer in time'));
  };
  const timer = setTimeout(end, milliseconds);
  timer.unref();
  if (signal.aborted) end();
  else signal.addEventListener('abort', end);
  return controller.signal;
}

/** Monotonic milliseconds. Wall clocks decide nothing. */
export function monotonicMs(): number {
  return performance.now();
}

/** Polls `done` every `everyMs`. Returns true once it holds, and false after `timeoutMs`. */
export async function waitUntil(
  done: () => boolean | Promise<boolean>,
  options: { readonly timeoutMs: number; readonly everyMs: number },
): Promise<boolean> {
  const end = monotonicMs() + options.timeoutMs;
  for (;;) {
    if (await done()) return true;
    if (monotonicMs() >= end) return false;
    await sleep(options.everyMs);
  }
}
