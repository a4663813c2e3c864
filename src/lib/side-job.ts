/**
 * Contains the work of falcond that replication does not depend on (docs/internals/side-jobs.md).
 *
 * A job's timers, callbacks and promises inherit its asynchronous context, so an uncaught error is traced to the job, which is
 * restarted after a back-off. An error outside any job stops the process, and so does a broken invariant inside one.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import type { Readable } from 'node:stream';

import { InvariantError } from './assert.js';
import { bounds } from './bounds.js';
import { Budget, type Rate } from './budget.js';
import { messageOf } from './errors.js';
import { monotonicMs, sleep } from './time.js';

export type Warn = (text: string) => void;

export interface ReadLimits {
  readonly bytes: Rate;
  /** The most that one call gets, for input that is costly to parse. */
  readonly pieceBytes: number;
}

const context = new AsyncLocalStorage<SideJob | undefined>();

export class SideJob {
  private readonly name: string;
  private readonly warn: Warn;
  /** Milliseconds of the event loop. */
  private readonly time: Budget;
  private readonly cleanups: (() => void)[] = [];
  private state: 'up' | 'backing-off' | 'stopped' = 'up';
  private begin: (job: SideJob) => unknown = () => undefined;
  private restart: NodeJS.Timeout | undefined;
  private backOffMs = 0;
  private begunAt = 0;
  private pendingSteps = 0;
  private lastTurn: Promise<void> = Promise.resolve();

  constructor(name: string, warn: Warn, time: Rate = bounds.jobTime) {
    this.name = name;
    this.warn = warn;
    this.time = new Budget(time);
  }

  get isUp(): boolean {
    return this.state === 'up';
  }

  get isOverBudget(): boolean {
    return this.time.waitMs > 0;
  }

  /** Runs `begin` now, and again after each failure. */
  start(begin: (job: SideJob) => unknown): this {
    this.begin = begin;
    this.state = 'up';
    this.begunAt = monotonicMs();
    this.run(() => begin(this));
    return this;
  }

  /** `cleanup` runs once, at the next failure or at the stop. */
  defer(cleanup: () => void): void {
    this.cleanups.push(cleanup);
  }

  /** Runs `work` as part of this job, also during a back-off. Its error or rejection fails the job, and not the caller. */
  run(work: () => unknown): void {
    try {
      const result = context.run(this, () => this.charge(work));
      if (result instanceof Promise) result.catch((error: unknown) => this.fail(error));
    } catch (error) {
      this.fail(error);
    }
  }

  /** Counts the synchronous part of `work` against the budget. Errors are the caller's. */
  charge<T>(work: () => T): T {
    const startedAt = monotonicMs();
    try {
      return work();
    } finally {
      this.time.spend(monotonicMs() - startedAt + bounds.jobWakeUpMs);
    }
  }

  /** Resolves when the budget allows more work, in the order of the calls. */
  turn(): Promise<void> {
    this.lastTurn = this.lastTurn.then(() => (this.isOverBudget ? sleep(this.time.waitMs) : undefined));
    return this.lastTurn;
  }

  /** Repeats `step`, one at a time, until the job fails or stops. A step that takes longer than `limitMs` fails it. */
  every(everyMs: number, step: () => unknown, limitMs = bounds.jobStepMs): void {
    let deadline: NodeJS.Timeout | undefined;
    const attempt = async (): Promise<void> => {
      const result = step();
      if (!(result instanceof Promise)) return;
      deadline = setTimeout(() => this.fail(`no result within ${limitMs} ms`), limitMs);
      this.pendingSteps++;
      await result.finally(() => {
        this.pendingSteps--;
        clearTimeout(deadline);
        deadline = undefined;
      });
    };
    const timer = setInterval(() => {
      const isBusy = deadline !== undefined || this.pendingSteps >= bounds.jobHungStepsMax;
      if (!isBusy && !this.isOverBudget) this.run(attempt);
    }, everyMs);
    this.defer(() => {
      clearInterval(timer);
      clearTimeout(deadline);
    });
  }

  /** Reads `stream` to its end, as fast as the budget allows. During a back-off the input is dropped, so its writer continues. */
  read(stream: Readable, take: (chunk: Buffer) => void, limits?: ReadLimits): void {
    const bytes = limits && new Budget(limits.bytes);
    stream.on('error', () => stream.destroy());
    stream.on('data', (chunk: Buffer) => {
      const piece = chunk.subarray(0, limits?.pieceBytes);
      this.run(() => (this.isUp ? take(piece) : undefined));
      bytes?.spend(piece.length);
      const waitMs = Math.max(this.time.waitMs, bytes?.waitMs ?? 0);
      if (waitMs === 0 && piece.length === chunk.length) return;
      stream.pause();
      if (piece.length < chunk.length) stream.unshift(chunk.subarray(piece.length));
      setTimeout(() => stream.resume(), waitMs);
    });
    stream.resume();
  }

  fail(error: unknown): void {
    if (this.state === 'stopped') return;
    if (error instanceof InvariantError) return escalate(error);
    if (this.state === 'backing-off') return;
    this.state = 'backing-off';
    const { jobBackOffMinMs, jobBackOffMaxMs } = bounds;
    if (monotonicMs() - this.begunAt > bounds.jobStableMs) this.backOffMs = 0;
    this.backOffMs = Math.min(Math.max(2 * this.backOffMs, jobBackOffMinMs), jobBackOffMaxMs);
    this.restart = setTimeout(() => this.start(this.begin), this.backOffMs).unref();
    const why = messageOf(error).slice(0, bounds.logLineMaxChars);
    this.warn(`SIDE_JOB_FAILED: ${this.name}: ${why}; it restarts in ${this.backOffMs} ms`);
    this.cleanUp();
  }

  stop(): void {
    this.state = 'stopped';
    clearTimeout(this.restart);
    this.cleanUp();
  }

  private cleanUp(): void {
    for (const cleanup of this.cleanups.splice(0).reverse()) this.run(cleanup);
  }
}

/** The timers and promises that `work` starts belong to no job. */
export function outsideJobs<T>(work: () => T): T {
  return context.run(undefined, work);
}

/** For a job's call that changes the engine. An exception may leave that half changed, so it stops the process. */
export function inEngine<T>(work: () => T): T {
  try {
    return outsideJobs(work);
  } catch (error) {
    escalate(error);
    throw error;
  }
}

/** Node.js throws this from the garbage collector, after it has closed the file. No work was interrupted. */
function isCollectedFile(error: unknown): error is Error {
  return (
    error instanceof Error &&
    error.message.startsWith('A FileHandle object was closed during garbage collection')
  );
}

/** Passes each uncaught error of this process to its job, or else to `crash`. */
export function routeUncaughtErrors(crash: (error: unknown) => never): void {
  const route = (error: unknown): void => {
    if (isCollectedFile(error)) return process.emitWarning(error);
    const job = context.getStore();
    if (job === undefined) crash(error);
    job.fail(error);
  };
  process.on('uncaughtException', route);
  process.on('unhandledRejection', route);
}

/** Throws where no job can catch it. */
function escalate(error: unknown): void {
  outsideJobs(() =>
    process.nextTick(() => {
      throw error;
    }),
  );
}
