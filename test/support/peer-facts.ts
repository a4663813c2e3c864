/** Facts of backups for tests of state transfer and the release of output. */
import type { StreamProgress } from '../../src/ports/stream.js';

/** A member that gets one session at a time, and that nothing rests on. */
export const plainPeer = { booting: false, mustStage: false, reserved: false } as const;

export const noStream: StreamProgress = {
  takesCheckpoints: false,
  supported: false,
  fed: 0,
  current: 0,
  continued: 0,
  viewStartOp: 0,
  mustReplay: false,
  unflushedMs: 0,
  disksHang: false,
  requestedAt: null,
  writtenUntil: 0,
  lineage: [],
  totals: { epochs: 0, pages: 0, bytes: 0, pauseMs: 0 },
};
