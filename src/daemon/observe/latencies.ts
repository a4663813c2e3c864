/** The latency totals of the data plane, for the admin socket. */
import type { Latencies } from '../../api/admin/latencies.js';
import type { PlaneProgress } from '../../ports/data-plane.js';

export function latenciesOf({ left, stream: { totals } }: PlaneProgress): Latencies {
  return {
    outputHold: { count: left.frames, sumMs: left.heldMs },
    checkpointPause: { count: totals.epochs, sumMs: totals.pauseMs },
  };
}
