/**
 * Splits `falcon sync --whole` into slices, for a backup that protection depends on. One session over all of
 * its disks would hold output for longer than any client waits, so the work is spread over a series of
 * resyncs. Each also compares one slice of the disks, and then releases the output that has waited for it.
 *
 * Slices are numbered from 1, and processed from the highest down. Slice 1 also covers all memory.
 */
import type { NodeId } from '../consensus/types.js';
import { assert } from '../lib/assert.js';
import type { RoundFigures } from '../ports/data-plane.js';
import type { ExtentRun } from '../wire/disk-history.js';
import type { TransferRecord } from './types.js';

export class ResyncSlices {
  private readonly due = new Map<NodeId, { readonly slice: number; readonly done: TransferRecord | null }>();

  /** Starts a full comparison of the peer's disks, split over `count` resyncs. With 0, one does it all. */
  begin(peer: NodeId, count: number): void {
    this.due.set(peer, { slice: count, done: null });
  }

  /** Returns the slice of the disks that the peer's next resync compares; 0: the repair is not sliced. */
  next(peer: NodeId): number {
    return this.due.get(peer)?.slice ?? 0;
  }

  /**
   * Records that one slice of the disks has been repaired. Returns `record` with the figures of the earlier
   * slices added, and with `continues` set if slices remain.
   */
  finished(record: TransferRecord, slice: number): TransferRecord {
    const due = this.due.get(record.peer);
    assert(due !== undefined, 'a repair was asked for');
    // The repair was requested again meanwhile, and starts over.
    if (due.slice !== slice) return { ...record, continues: true };
    const figures: RoundFigures = due.done === null ? record : sum(due.done, record);
    const durationMs = record.durationMs + (due.done?.durationMs ?? 0);
    const total = { ...record, ...figures, durationMs, continues: slice > 1 };
    if (slice > 1) this.due.set(record.peer, { slice: slice - 1, done: total });
    return total;
  }
}

export function extentsOfSlice(slice: number, sliceMiB: number, disksMiB: number): ExtentRun[] {
  const first = (slice - 1) * sliceMiB;
  return first < disksMiB ? [[first, Math.min(sliceMiB, disksMiB - first)]] : [];
}

export function sum(a: RoundFigures, b: RoundFigures): RoundFigures {
  return {
    pages: a.pages + b.pages,
    equal: a.equal + b.equal,
    sent: a.sent + b.sent,
    partial: a.partial + b.partial,
    found: a.found + b.found,
    bytes: a.bytes + b.bytes,
    overheadBytes: a.overheadBytes + b.overheadBytes,
    digestNs: a.digestNs + b.digestNs,
    waitNs: a.waitNs + b.waitNs,
    refineNs: a.refineNs + b.refineNs,
    moveNs: a.moveNs + b.moveNs,
  };
}
