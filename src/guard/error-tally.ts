/**
 * Counts each hardware error once. The kernel reports one error through several channels (trace, log, counters), in any order and without a
 * common identifier. So within a burst, a part has had as many errors as its busiest channel has reported.
 */
import type { Milliseconds } from '../consensus/types.js';
import { bounds } from '../lib/bounds.js';
import type { Observation } from './types.js';

/** A burst is over when even the polled counters must have caught up. */
const burstGapMs = 2 * bounds.countersMs;

interface Burst {
  readonly byChannel: Map<string, number>;
  readonly lastAt: Milliseconds;
}

export class ErrorTally {
  private readonly bursts = new Map<string, Burst>();

  /** Returns how many of the observed errors no other channel has reported yet. */
  add({ errors, severity }: Observation, now: Milliseconds): number {
    if (errors === undefined) return 1;
    for (const [key, { lastAt }] of this.bursts) if (now - lastAt > burstGapMs) this.bursts.delete(key);
    const key = `${severity} ${errors.part}`;
    const byChannel = this.bursts.get(key)?.byChannel ?? new Map<string, number>();
    const known = Math.max(0, ...byChannel.values());
    const total = (byChannel.get(errors.channel) ?? 0) + errors.count;
    byChannel.set(errors.channel, total);
    this.bursts.set(key, { byChannel, lastAt: now });
    return Math.max(0, total - known);
  }
}
