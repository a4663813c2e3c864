/** Keeps the node's record of the guest's addresses and of the view up to date. */
import { isDeepStrictEqual } from 'node:util';

import { type LanRecord, readLanRecord, writeLanRecord } from '../../api/directory/lan-record.js';
import { addressText } from '../../lib/address-text.js';
import { bounds } from '../../lib/bounds.js';
import type { SideJob } from '../../lib/side-job.js';
import { monotonicMs } from '../../lib/time.js';

export interface LanSources {
  readonly path: string;
  readonly configured: readonly string[];
  readonly takeNew: () => readonly Uint8Array[];
  readonly standing: () => Omit<LanRecord, 'addresses'>;
}

export function recordLanAddresses(job: SideJob, { path, configured, takeNew, standing }: LanSources): void {
  let written = readLanRecord(path);
  let learnt = written?.addresses ?? [];
  let isWriting = false;
  let begunAt = -Infinity;
  job.every(bounds.lanRecordMs, () => {
    const all = new Set([...learnt, ...takeNew().map(addressText)]);
    learnt = [...all].slice(-bounds.lanAddressesMax);
    const record = { ...standing(), addresses: [...new Set([...configured, ...learnt])] };
    if (isWriting || isDeepStrictEqual(record, written)) return;
    // Each write makes the reader scan the host's table, and a router has new addresses all the time.
    const hasMoved = record.view !== written?.view || record.isPrimary !== written.isPrimary;
    if (!hasMoved && monotonicMs() < begunAt + bounds.tapLookMs) return;
    begunAt = monotonicMs();
    isWriting = true;
    // The readiness probes report a volume that is full or hangs. The write is repeated until it succeeds.
    void writeLanRecord(path, record)
      .then(
        () => (written = record),
        () => undefined,
      )
      .finally(() => (isWriting = false));
  });
}
