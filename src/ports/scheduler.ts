/** What the host's CPU scheduler does to this replica's processes. */

/** From 0 to 1: the part of the time in which a process's most starved thread was runnable and had no CPU. */
export interface Starvation {
  readonly daemon: number;
  readonly qemu: number;
}

export interface Scheduler {
  /** Since the previous call. */
  starvation(now: number): Starvation;
}
