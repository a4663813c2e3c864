/** Facts of backups for tests of state transfer and the release of output. */
import { planBackups } from '../../src/guest/backup-plan.js';
import type { BackupPlan } from '../../src/guest/backup-plan.js';
import type { InSyncSet } from '../../src/guest/in-sync.js';
import type { StreamProgress } from '../../src/ports/stream.js';
import type { PeerFacts } from '../../src/transfer/types.js';

/** A member that gets one session at a time, and that nothing rests on. */
export const plainPeer = { booting: false, precious: false, reserved: false, anyLane: false } as const;

export const noStream: StreamProgress = {
  supported: false,
  fed: 0,
  late: 0,
  current: 0,
  mustReplay: false,
  disksHang: false,
  lineage: [],
  totals: { epochs: 0, pages: 0, bytes: 0, pauseMs: 0 },
};

/** `failing`: members whose checkpoints keep failing. */
export function planFor(
  peers: readonly PeerFacts[],
  set: InSyncSet,
  failing: readonly number[],
  whenUnprotected: 'serve' | 'hold',
): BackupPlan {
  return planBackups({
    wanted: peers.length / 2,
    whenUnprotected,
    inSync: set.current?.members ?? [],
    backups: peers.map(({ node, reachable, ready }) => ({
      node,
      availability: reachable && ready && !failing.includes(node) ? 'available' : 'failed',
    })),
  });
}
