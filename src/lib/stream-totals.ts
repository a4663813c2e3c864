/** Of the checkpoints that a replica has taken since it started. */
export interface StreamTotals {
  readonly epochs: number;
  /** Dirty pages of memory, disks and device state. */
  readonly pages: number;
  /** Sent to each backup. */
  readonly bytes: number;
  readonly pauseMs: number;
}
