/**
 * Replaces this process's timers and `performance.now` until the test ends. I/O and `socket.setTimeout` stay real.
 * Tests that use it must not run concurrently within their file.
 */
import { syncBuiltinESMExports } from 'node:module';
import promisedTimers from 'node:timers/promises';

type Callback = (...args: unknown[]) => void;

interface Timer {
  dueMs: number;
  readonly periodMs: number | null;
  readonly fire: () => void;
}

const real = { setTimeout, setInterval, clearTimeout, clearInterval };
const realDelay = promisedTimers.setTimeout;
const realNow = performance.now.bind(performance);
const watchdogMs = 60_000;

/** `setTimeout` of node:timers/promises, built on the global one. */
function delay(ms: number, value?: unknown, { signal }: { signal?: AbortSignal } = {}): Promise<unknown> {
  return new Promise((resolve, reject) => {
    signal?.throwIfAborted();
    const abort = (): void => reject(new Error('aborted'));
    signal?.addEventListener('abort', abort, { once: true });
    setTimeout(() => {
      signal?.removeEventListener('abort', abort);
      resolve(value);
    }, ms);
  });
}

export class MockClock {
  private readonly timers = new Map<NodeJS.Timeout, Timer>();
  private nowMs = Math.ceil(realNow());
  private nextTurn: NodeJS.Immediate | undefined;

  constructor(t: { teardown(handler: () => void): void }) {
    const schedule =
      (repeats: boolean) =>
      (callback: Callback, ms = 1, ...args: unknown[]): NodeJS.Timeout => {
        // A cancelled real timer serves as the handle, so that callers can use ref and unref.
        const handle = real.setTimeout(() => undefined, 1);
        real.clearTimeout(handle);
        handle[Symbol.dispose] = () => cancel(handle);
        const delayMs = Math.max(ms, 1);
        const periodMs = repeats ? delayMs : null;
        this.timers.set(handle, { dueMs: this.nowMs + delayMs, periodMs, fire: () => callback(...args) });
        return handle;
      };
    const cancel = (handle: NodeJS.Timeout): void => {
      if (!this.timers.delete(handle)) real.clearTimeout(handle);
    };
    Object.assign(globalThis, {
      setTimeout: schedule(false),
      setInterval: schedule(true),
      clearTimeout: cancel,
      clearInterval: cancel,
    });
    Object.assign(performance, { now: () => this.nowMs });
    Object.assign(promisedTimers, { setTimeout: delay });
    syncBuiltinESMExports();
    t.teardown(() => this.restore());
  }

  /** The time until the earliest timer that does not repeat; Infinity if there is none. */
  get nextTimeoutMs(): number {
    const timeouts = [...this.timers.values()].filter(({ periodMs }) => periodMs === null);
    return Math.min(...timeouts.map(({ dueMs }) => dueMs)) - this.nowMs;
  }

  /** Fires the timers that are due within `ms`, in order. */
  advance(ms: number): void {
    const endMs = this.nowMs + ms;
    while (this.fireNext(endMs));
    this.nowMs = endMs;
  }

  /** From now on, jumps to the next timer on each turn of the event loop. For code without asynchronous I/O. */
  run(): void {
    this.nextTurn = setImmediate(() => {
      this.run();
      this.fireNext(Infinity);
    });
  }

  /** Lets I/O run until `holds`, and advances by `stepMs` after each poll. Returns false if the test hangs. */
  async until(holds: () => boolean, stepMs = 0): Promise<boolean> {
    const deadline = realNow() + watchdogMs;
    while (!holds()) {
      if (realNow() > deadline) return false;
      this.advance(stepMs);
      await realDelay(1);
    }
    return true;
  }

  /** Returns to real time. Pending mock timers never fire. */
  restore(): void {
    clearImmediate(this.nextTurn);
    Object.assign(globalThis, real);
    Reflect.deleteProperty(performance, 'now');
    Object.assign(promisedTimers, { setTimeout: realDelay });
    syncBuiltinESMExports();
  }

  private fireNext(endMs: number): boolean {
    let next: [NodeJS.Timeout, Timer] | undefined;
    for (const entry of this.timers) if (next === undefined || entry[1].dueMs < next[1].dueMs) next = entry;
    if (next === undefined || next[1].dueMs > endMs) return false;
    const [handle, timer] = next;
    this.nowMs = timer.dueMs;
    if (timer.periodMs === null) this.timers.delete(handle);
    else timer.dueMs += timer.periodMs;
    timer.fire();
    return true;
  }
}
