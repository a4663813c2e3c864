/** Virtual time for this whole process. Each timer belongs to an actor, which can be frozen as a process is by SIGSTOP. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { syncBuiltinESMExports } from 'node:module';
import promisedTimers from 'node:timers/promises';

export class Actor {
  isFrozen = false;
  /** What is due to it while it is frozen. */
  private readonly backlog: (() => void)[] = [];

  run<Result>(work: () => Result): Result {
    return actors.run(this, work);
  }

  deliver(event: () => void): void {
    if (this.isFrozen) this.backlog.push(event);
    else this.run(event);
  }

  thaw(): void {
    this.isFrozen = false;
    for (const event of this.backlog.splice(0)) this.deliver(event);
  }
}

const actors = new AsyncLocalStorage<Actor>();

/** Hosts, the driver and the checker. */
export const outside = new Actor();

export function currentActor(): Actor {
  return actors.getStore() ?? outside;
}

interface Timer {
  dueMs: number;
  readonly periodMs: number | null;
  readonly actor: Actor;
  readonly fire: () => void;
}

const timers = new Map<object, Timer>();
let nowMs = 0;

function schedule(repeats: boolean) {
  return (callback: () => void, ms = 1): object => {
    const handle: object = {
      ref: () => handle,
      unref: () => handle,
      [Symbol.dispose]: () => timers.delete(handle),
    };
    const fire = AsyncLocalStorage.bind(callback);
    timers.set(handle, {
      dueMs: nowMs + Math.max(ms, 1),
      periodMs: repeats ? ms : null,
      actor: currentActor(),
      fire,
    });
    return handle;
  };
}

export function installClock(): void {
  const cancel = (handle: object): void => void timers.delete(handle);
  Object.assign(globalThis, {
    setTimeout: schedule(false),
    setInterval: schedule(true),
    clearTimeout: cancel,
    clearInterval: cancel,
  });
  Object.assign(performance, { now: () => nowMs });
  const epoch = Date.parse('2030-01-01T00:00:00Z');
  Date.now = () => epoch + nowMs;
  const delay = (ms: number, value?: unknown): Promise<unknown> =>
    new Promise((resolve) => setTimeout(() => resolve(value), ms));
  Object.assign(promisedTimers, { setTimeout: delay });
  syncBuiltinESMExports();
}

/** Lets time pass until `work` has ended, and then drops all timers. Time is paused during real I/O. */
export async function runToEnd<Result>(work: Promise<Result>): Promise<Result> {
  let hasEnded = false;
  const ended = work.finally(() => (hasEnded = true));
  ended.catch(() => undefined);
  while (!hasEnded) {
    await new Promise((resolve) => setImmediate(resolve));
    if (!process.getActiveResourcesInfo().some((kind) => /^(FSReq|CloseReq|ProcessWrap)/.test(kind)))
      fireNext();
  }
  timers.clear();
  return ended;
}

function fireNext(): void {
  let next: [object, Timer] | undefined;
  for (const entry of timers)
    if (!entry[1].actor.isFrozen && (next === undefined || entry[1].dueMs < next[1].dueMs)) next = entry;
  if (next === undefined) return;
  const [handle, timer] = next;
  nowMs = Math.max(nowMs, timer.dueMs);
  if (timer.periodMs === null) timers.delete(handle);
  else timer.dueMs = nowMs + timer.periodMs;
  timer.fire();
}
