/** Reads the disks' part of a dirty log. native/pages/page_set.h describes its runs. */
import { cellExtentsOf } from '../../guest/extent-stamps.js';
import { bounds } from '../../lib/bounds.js';
import { mebibyte } from '../../lib/disks.js';
import { FalconError } from '../../lib/errors.js';
import type { ExtentRun } from '../../wire/disk-history.js';

const wordBytes = 8;
/** Guest bytes that one word of the log stands for. */
const bytesPerWord = 8 * wordBytes * bounds.guestPageBytes;
const wordsPerExtent = mebibyte / bytesPerWord;
const countBytes = 4;
const runBytes = 16;

/**
 * The extents of 1 MiB, numbered through all disks, in which a page was written. Beyond the number of extents
 * that the generations record exactly, runs are widened to whole cells, so that the event loop never handles
 * more runs than the generations can store. Errors: GUEST_STATE_INVALID.
 */
export function dirtyExtentsOf(log: Buffer, ramBytes: number, diskBytes: number): ExtentRun[] {
  const [ramWords, diskWords] = [ramBytes / bytesPerWord, diskBytes / bytesPerWord];
  const extents = diskWords / wordsPerExtent;
  const cellExtents = cellExtentsOf(extents);
  const runs: [number, number][] = [];
  const add = (word: number, count: number): void => {
    const until = word + count - ramWords;
    if (until <= 0) return;
    if (until > diskWords) throw sizeMismatch();
    const unit = runs.length < bounds.diskStampsExact ? 1 : cellExtents;
    const first = unit * Math.floor(Math.max(word - ramWords, 0) / wordsPerExtent / unit);
    const end = Math.min(unit * Math.ceil(until / wordsPerExtent / unit), extents);
    const last = runs.at(-1);
    if (last !== undefined && first >= last[0] && first <= last[0] + last[1])
      last[1] = Math.max(last[1], end - last[0]);
    else runs.push([first, end - first]);
  };
  if (log.length < countBytes || log.length !== countBytes + log.readUInt32LE(0) * runBytes)
    throw sizeMismatch();
  for (let at = countBytes; at < log.length; at += runBytes)
    add(log.readUInt32LE(at), log.readUInt32LE(at + 4));
  return runs;
}

function sizeMismatch(): FalconError {
  return new FalconError('GUEST_STATE_INVALID', 'the dirty log does not cover the disks');
}
