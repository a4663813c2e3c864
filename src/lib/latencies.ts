/** The latency histograms of the data plane, since the replica started. */

export interface LatencyHistogram {
  /** `counts[i]`: samples below 2^i microseconds that no earlier bucket has. The last bucket has no limit. */
  readonly counts: readonly number[];
  readonly sumNs: number;
}

export interface Latencies {
  /** From append to commit on the primary, for a sample of the entries. */
  readonly commit: LatencyHistogram;
  /** How long each frame of the guest's output was held. */
  readonly outputHold: LatencyHistogram;
}
