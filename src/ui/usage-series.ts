/** The guest's use of CPU, disks and network over time, from the primary's counters. */
import { bounds } from '../lib/bounds.js';
import { type GuestUsage, usageTotals, type UsageTotals } from '../lib/guest-usage.js';
import type { UsagePoint } from './schemas.js';

export class UsageSeries {
  readonly points: UsagePoint[] = [];
  private last: { readonly primary: string; readonly usage: GuestUsage } | null = null;

  /** No point spans a failover, a boot or a time without samples. `at`: by this host's clock. */
  add(at: Date, primary: string, usage: GuestUsage): void {
    const { last } = this;
    this.last = { primary, usage };
    if (last?.primary !== primary) return;
    const elapsedMs = Date.parse(usage.at) - Date.parse(last.usage.at);
    if (!(elapsedMs > 0 && elapsedMs <= bounds.usageStaleMs)) return;
    const [before, after] = [usageTotals(last.usage), usageTotals(usage)];
    const perSecond = (key: keyof UsageTotals): number => (1000 * (after[key] - before[key])) / elapsedMs;
    const rates = {
      cpus: perSecond('cpuMs') / 1000,
      readBytesPerSecond: perSecond('readBytes'),
      writtenBytesPerSecond: perSecond('writtenBytes'),
      receivedBytesPerSecond: perSecond('receivedBytes'),
      sentBytesPerSecond: perSecond('sentBytes'),
    };
    if (Object.values(rates).some((rate) => rate < 0)) return;
    this.points.push({ at: at.toISOString(), primary, ...rates });
    if (this.points.length > bounds.uiUsagePointsKept) this.points.shift();
  }
}
