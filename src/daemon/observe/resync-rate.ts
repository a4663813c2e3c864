/** How often this replica has resynced others lately, and what a resync cost. */
import type { ReleaseStatus } from '../../api/admin/status.js';
import { tenths } from '../../lib/units.js';
import type { TransferRecord } from '../../transfer/types.js';

/** Older resyncs belong to another load. */
const windowMs = 10_000;

type Resync = Pick<TransferRecord, 'ok' | 'startedAt' | 'pauseMs' | 'bytes' | 'overheadBytes' | 'stateBytes'>;

/** The rate is taken up to `now`, so it falls as soon as resyncs stop. */
export function resyncRate(records: readonly Resync[], now: number): ReleaseStatus['copies'] {
  const recent = records.filter(({ ok, startedAt }) => ok && now - startedAt <= windowMs);
  const spanMs = now - (recent[0]?.startedAt ?? now);
  if (recent.length < 2 || spanMs <= 0) return null;
  const mean = (of: (record: Resync) => number): number =>
    recent.reduce((sum, record) => sum + of(record), 0) / recent.length;
  return {
    perSecond: tenths(((recent.length - 1) * 1000) / spanMs),
    pauseMs: tenths(mean(({ pauseMs }) => pauseMs)),
    bytes: Math.round(mean(({ bytes, overheadBytes, stateBytes }) => bytes + overheadBytes + stateBytes)),
  };
}
