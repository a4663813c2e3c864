/** Progress reports and cancellation for long steps: a meter on a terminal, and elsewhere lines that come ever more rarely. */
import { bounds } from './bounds.js';
import type { Interrupt } from './interrupt.js';
import type { Meter, ProgressOutput, Reading, StepStatus } from './step-status.js';
import { monotonicMs } from './time.js';
import { formatBytes, formatDuration } from './units.js';

const uninterrupted = { signal: null, check: (): void => undefined };

export class Progress {
  readonly interrupt: Pick<Interrupt, 'signal' | 'check'>;
  private readonly output: ProgressOutput;
  private nextMs = monotonicMs() + bounds.progressMs;
  private gapMs: number = bounds.progressMs;
  /** The first reading of the present step, which its rate counts from. */
  private first: (Reading & { readonly atMs: number }) | null = null;

  constructor(output: ProgressOutput, interrupt: Pick<Interrupt, 'signal' | 'check'> = uninterrupted) {
    this.output = output;
    this.interrupt = interrupt;
  }

  /** May be called at any rate. A quick command shows nothing. */
  report(status: StepStatus): void {
    const now = monotonicMs();
    if (typeof status !== 'string' && (this.first?.step !== status.step || status.bytes < this.first.bytes))
      this.first = { ...status, atMs: now };
    if (now < this.nextMs) return;
    const meter = typeof status === 'string' ? { fraction: null, text: status } : this.meterOf(status, now);
    if (this.output.meter === undefined) {
      this.gapMs = Math.min(2 * this.gapMs, bounds.progressGapMaxMs);
      this.nextMs = now + this.gapMs;
      this.output.say(meter.text);
    } else {
      this.nextMs = now + bounds.progressDrawMs;
      this.output.meter(meter);
    }
  }

  /** Reports `line` until `work` ends. */
  async during<T>(line: string, work: Promise<T>): Promise<T> {
    using _timer = setInterval(() => this.report(line), bounds.pollMs);
    return await work;
  }

  private meterOf({ step, bytes, ofBytes }: Reading, now: number): Meter {
    const perMs = (bytes - this.first!.bytes) / Math.max(now - this.first!.atMs, 1);
    const hasEnd = ofBytes !== undefined && ofBytes > 0 && bytes <= ofBytes;
    const parts = [
      `${formatBytes(bytes)}${hasEnd ? ` of ${formatBytes(ofBytes)}` : ''}`,
      ...(perMs > 0 ? [`${formatBytes(Math.round(1000 * perMs))}/s`] : []),
      ...(perMs > 0 && hasEnd ? [`${formatDuration((ofBytes - bytes) / perMs)} left`] : []),
    ];
    return { fraction: hasEnd ? bytes / ofBytes : null, text: `${step}: ${parts.join(', ')}` };
  }
}
