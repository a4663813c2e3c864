/** Progress reports and cancellation for the long steps of an import. */
import { bounds } from '../lib/bounds.js';
import type { Interrupt } from '../lib/interrupt.js';
import { monotonicMs } from '../lib/time.js';

export class Progress {
  readonly interrupt: Pick<Interrupt, 'signal' | 'check'>;
  private readonly say: (line: string) => void;
  private nextMs = monotonicMs() + bounds.progressMs;
  private timer: NodeJS.Timeout | undefined;

  constructor(say: (line: string) => void, interrupt: Pick<Interrupt, 'signal' | 'check'>) {
    this.say = say;
    this.interrupt = interrupt;
  }

  /** Prints `line` unless one was printed recently, so a quick import prints none. */
  report(line: string): void {
    if (monotonicMs() < this.nextMs) return;
    this.nextMs = monotonicMs() + bounds.progressMs;
    this.say(line);
  }

  /** Reports `line` again and again, until `stop`. */
  repeat(line: string): void {
    this.stop();
    this.timer = setInterval(() => this.report(line), bounds.pollMs);
  }

  stop(): void {
    clearInterval(this.timer);
  }

  /** Repeats `line` until `work` ends. */
  async during<T>(line: string, work: Promise<T>): Promise<T> {
    this.repeat(line);
    try {
      return await work;
    } finally {
      this.stop();
    }
  }
}
