/**
 * The one measure of a slow backup. Its lag is for how long it has lacked something that output could have had without it:
 *
 *   an epoch    since f others held it, plus an allowance for its size (native/plane/stream/stream_feed.h)
 *   output      since f others covered it, or since a resync would have (native/plane/output/output_commit.h)
 *   a resync    since that of another backup would have been done (src/transfer/source.ts)
 *
 * A slow backup leaves the in-sync set. It returns when it has not been slow for `streamReturnMs`, or when it is needed.
 */
import type { Milliseconds, NodeId } from '../consensus/types.js';
import { bounds } from '../lib/bounds.js';
import type { BackupsFacts } from './types.js';

export function lagOf(peer: NodeId, { progress, sessions }: BackupsFacts): Milliseconds {
  return Math.max(progress.lagMs[peer] ?? 0, sessions.find((one) => one.peer === peer)?.lagMs ?? 0);
}

export function isSlow(lagMs: Milliseconds): boolean {
  return lagMs > bounds.streamLateMs;
}
