/**
 * `sync --whole` of a backup that protection rests on. One session over all of its disks would outlast any client's
 * patience, so the work is spread over a row of checkpoints. Each also compares one slice of the disks, and releases the
 * output that has waited for it. Slices are numbered from 1 and taken from the end; slice 1 also covers all memory.
 */
import type { NodeId } from '../consensus/types.js';
import { assert } from '../lib/assert.js';
import type { RoundFigures } from '../ports/data-plane.js';
import type { ExtentRun } from '../wire/disk-history.js';
import type { TransferRecord } from './types.js';

export class RepairSlices {
  private readonly due = new Map<NodeId, { readonly slice: number; readonly done: TransferRecord | null }>();

  /** `count`: 0 for a single session. */
  begin(peer: NodeId, count: number): void {
    this.due.set(peer, { slice: count, done: null });
  }

  /** 0: the repair is not sliced. */
  next(peer: NodeId): number {
    return this.due.get(peer)?.slice ?? 0;
  }

  /** Returns the record with the figures of the slices before it, and with what is left. */
  finished(record: TransferRecord, slice: number): TransferRecord {
    const due = this.due.get(record.peer);
    assert(due !== undefined, 'a repair was asked for');
    // It was asked for anew meanwhile, and starts over.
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
