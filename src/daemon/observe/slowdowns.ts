/** What slows this replica down, for its status. None of it changes the verdict. */
import type { Slowdown } from '../../api/admin/status.js';
import type { ReplicaEngine } from '../../engine/replica.js';
import { bounds } from '../../lib/bounds.js';

export function slowdownsOf(engine: ReplicaEngine): Slowdown[] {
  const slowdowns: Slowdown[] = [];
  const fsyncMs = engine.latency.sustainedMs;
  if (fsyncMs >= bounds.fsyncSlowMs)
    slowdowns.push({ code: 'STORAGE_SLOW', detail: `an fsync takes ${roughly(fsyncMs)} ms` });
  const roundTripMs = engine.detection.roundTrip.ms;
  if (roundTripMs >= bounds.roundTripSlowMs)
    slowdowns.push({ code: 'LINK_SLOW', detail: `a round trip takes ${roughly(roundTripMs)} ms` });
  const percent = engine.vm.admin.status.cpuWaitPercent;
  if (percent !== null)
    slowdowns.push({ code: 'CPU_SHORTAGE', detail: `a thread waits for a CPU ${percent} % of the time` });
  return slowdowns;
}

function roughly(ms: number): number {
  return Number(ms.toPrecision(2));
}
