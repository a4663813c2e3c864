/** Of the checkpoints that a replica has taken since it started. */
export interface StreamTotals {
  readonly epochs: number;
  /** Dirty pages of memory, disks and device state. */
  readonly pages: number;
  /** Sent to each backup. */
  readonly bytes: number;
  readonly pauseMs: number;
}

/** Of the repairs of active backups that a replica has completed as primary. Each counts its first checkpoint. */
export interface RepairTotals {
  readonly count: number;
  /** Pages of memory and disks that either guest had written. */
  readonly pages: number;
  /** Those of them that were equal, and were not sent. */
  readonly equal: number;
  /** Of the backups' reports and the checkpoints. */
  readonly bytes: number;
  /** From the difference until the backup had paused and reported. */
  readonly reportMs: number;
  /** From then until the checkpoint was taken. */
  readonly captureMs: number;
  /** From then until the backup held it, and output left. */
  readonly sendMs: number;
}
