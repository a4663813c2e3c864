/**
 * The single definition of a slow backup. A backup's lag is the time for which it has lacked something that
 * output could have got from other backups:
 *
 *   It lacks     The lag counts from
 *   an epoch     when f other backups held it, plus an allowance for its size
 *                (native/plane/stream/stream_feed.h)
 *   output       when f other backups covered it, or when a resync would have covered it
 *                (native/plane/output/output_commit.h)
 *   its resync   when a resync of another backup would have completed (src/transfer/source.ts)
 *
 * A slow backup leaves the in-sync set. It rejoins when it has kept up for `bounds.streamReturnMs`, or as
 * soon as it is needed.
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
