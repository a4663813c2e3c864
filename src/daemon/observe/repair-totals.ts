/** The data plane's counters of repairs, as status shows them. */
import type { RepairTotals } from '../../lib/stream-totals.js';
import { tenths } from '../../lib/units.js';

export function repairTotalsOf(counters: Readonly<Record<string, number>>): RepairTotals {
  const of = (name: string): number => counters[`repairs.${name}`] ?? 0;
  return {
    count: of('count'),
    pages: of('pages'),
    equal: of('equal'),
    bytes: of('bytes'),
    reportMs: tenths(of('reportingNs') / 1e6),
    captureMs: tenths(of('capturingNs') / 1e6),
    sendMs: tenths(of('sendingNs') / 1e6),
  };
}
