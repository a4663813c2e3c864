/** What all parts of a chaos run share: the checker, the timeline, and waits that end at the first violation. */
import { Interrupt } from '../../src/lib/interrupt.js';
import { monotonicMs } from '../../src/lib/time.js';
import { Checker } from './checker.js';
import { limits } from './limits.js';

/** Unwinds a step for a reason that the checker has judged already. */
export class StepAborted extends Error {}

export class RunState {
  readonly checker = new Checker();
  readonly interrupt = new Interrupt();
  readonly timeline: string[] = [];

  /** Wall-clock time, to match the daemons' logs. */
  record(text: string): void {
    this.timeline.push(`${new Date().toISOString().slice(11, 23)} ${text}`);
  }

  /** Records, and shows as progress. */
  announce(text: string): void {
    this.record(text);
    process.stderr.write(`chaos: ${this.timeline.at(-1)}\n`);
  }

  /** Throws after a signal or a violation. */
  check(): void {
    this.interrupt.check();
    if (this.checker.violations.length > 0) throw new StepAborted();
  }

  /** Polls until `look` returns something other than false. */
  async until<T>(
    what: string,
    look: () => T | false | Promise<T | false>,
    everyMs: number = limits.pollMs,
  ): Promise<T> {
    const endMs = monotonicMs() + limits.recoveryMs;
    while (monotonicMs() < endMs) {
      this.check();
      const seen = await look();
      if (seen !== false) return seen;
      await this.interrupt.pause(everyMs);
    }
    throw new Error(`timed out after ${limits.recoveryMs} ms waiting for ${what}`);
  }
}
