/** Latency over time, from the primary's totals, which count since its start. */
import type { Latencies, LatencyTotal } from '../api/admin/latencies.js';
import { bounds } from '../lib/bounds.js';
import type { LatencyPoint, Problem } from './schemas.js';

export interface LatencySample {
  readonly at: Date;
  readonly primary: string;
  /** A restarted replica counts from zero, and leads in a higher view. */
  readonly view: number;
  readonly latencies: Latencies;
}

export class LatencySeries {
  readonly points: LatencyPoint[] = [];
  error: Problem | null = null;
  private last: LatencySample | null = null;

  add(sample: LatencySample): void {
    const { last } = this;
    this.last = sample;
    this.error = null;
    if (last?.view !== sample.view) return;
    this.points.push({
      at: sample.at.toISOString(),
      primary: sample.primary,
      checkpointPause: between(last.latencies.checkpointPause, sample.latencies.checkpointPause),
      outputHold: between(last.latencies.outputHold, sample.latencies.outputHold),
    });
    if (this.points.length > bounds.uiLatencyPointsKept) this.points.shift();
  }

  /** Leaves a gap. */
  miss({ code, message }: Problem): void {
    this.last = null;
    this.error = { code, message };
  }
}

function between(before: LatencyTotal, after: LatencyTotal): LatencyPoint['outputHold'] {
  const samples = after.count - before.count;
  return samples > 0 ? { samples, meanMs: (after.sumMs - before.sumMs) / samples } : null;
}
