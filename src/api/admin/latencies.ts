/** The reply to `latencies` on the admin socket: running totals since the replica started. */

export interface LatencyTotal {
  readonly count: number;
  readonly sumMs: number;
}

export interface Latencies {
  /** Output frames that were released, and how long they had been held. */
  readonly outputHold: LatencyTotal;
  /** Checkpoints for passive backups, and how long they paused the guest. */
  readonly checkpointPause: LatencyTotal;
}
