/**
 * Detects that this replica's threads wait for a CPU. Such a host is slow but has not failed, so the waiting
 * time does not count towards any fault.
 */
import type { Milliseconds } from '../../consensus/types.js';
import { bounds } from '../../lib/bounds.js';
import type { Scheduler, Starvation } from '../../ports/scheduler.js';

export class CpuShortage {
  /** True from the first sample with a long wait for a CPU until `bounds.cpuCalmMs` after the last. */
  isShort = false;
  /**
   * The share of time spent waiting for a CPU in the last high sample, once high samples have added up to
   * `bounds.cpuShortageMs`. null: there is no shortage to report to an operator.
   */
  lastingPercent: number | null = null;
  private readonly scheduler: Scheduler | undefined;
  private sample: Starvation = { daemon: 0, qemu: 0 };
  private sampledAt: Milliseconds = -Infinity;
  private shortAt: Milliseconds = -Infinity;
  private shortMs: Milliseconds = 0;

  constructor(scheduler: Scheduler | undefined) {
    this.scheduler = scheduler;
  }

  /** Returns the part of `elapsedMs` in which the process was not waiting for a CPU. */
  unstarvedMs(who: keyof Starvation, elapsedMs: Milliseconds): Milliseconds {
    return elapsedMs * (1 - this.sample[who]);
  }

  /** `late`: a probe or held output is overdue. Otherwise samples are rare, to keep an idle VM cheap. */
  tick(now: Milliseconds, late: boolean): void {
    const sinceMs = now - this.sampledAt;
    const everyMs = late || this.isShort ? bounds.cpuSampleMs : bounds.cpuIdleSampleMs;
    if (this.scheduler === undefined || sinceMs < everyMs) return;
    this.sampledAt = now;
    this.sample = this.scheduler.starvation(now);
    const percent = Math.round(100 * Math.max(this.sample.daemon, this.sample.qemu));
    if (percent >= bounds.cpuShortagePercent) {
      this.shortAt = now;
      this.shortMs += sinceMs;
      if (this.shortMs >= bounds.cpuShortageMs) this.lastingPercent = percent;
    }
    this.isShort = now - this.shortAt < bounds.cpuCalmMs;
    if (this.isShort) return;
    this.shortMs = 0;
    this.lastingPercent = null;
  }
}
