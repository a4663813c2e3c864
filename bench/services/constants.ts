/** The addresses and time limits of the services benchmark. */

/** Of the guest, inside the benchmark's own network namespaces. */
export const address = '10.77.1.10';
export const clientAddress = '10.77.1.100';

export const limits = {
  buildMs: 1_800_000,
  commandMs: 240_000,
  /** A COLO pair sometimes hangs for good. */
  coloGraceMs: 8000,
  /** Until a service responds after its boot, or a cluster is protected. */
  readyMs: 180_000,
  /** Between a boot or a resync and the next measurement. */
  settleMs: 2000,
  /** Between two status requests to the primary. */
  sampleMs: 200,
  retryMs: 300,
  connectMs: 5000,
  /** Between a response to the probe and its next request. */
  probePauseMs: 2,
  outageMs: 60_000,
} as const;
