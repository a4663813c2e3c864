/** The engine's timer. */
import type { ReplicaEngine } from '../engine/replica.js';
import { outsideJobs } from '../lib/side-job.js';

/** Ticks at the engine's own pace. Returns what stops it. */
export function startTicks(engine: ReplicaEngine): () => void {
  const { pace } = engine;
  let timer: NodeJS.Timeout | undefined;
  let stopped = false;
  const arm = (): void => {
    clearTimeout(timer);
    // A side job may be what wakes the engine.
    if (!stopped) timer = outsideJobs(() => setTimeout(tick, pace.restMs));
  };
  const tick = (): void => {
    engine.tick();
    arm();
  };
  pace.onWake = arm;
  arm();
  return () => {
    stopped = true;
    clearTimeout(timer);
  };
}
