/** Times the phases of the last failover, for `falcon status`. All durations are in milliseconds. */

export interface FailoverTimes {
  readonly view: number;
  /** When the new primary's output was enabled (its gate opened), on the engine's clock. */
  readonly openedAt: number;
  /** From the old primary's last heartbeat until this replica became a candidate. */
  readonly detectMs: number;
  /** From this replica's candidacy until it was elected, and had appended its view-start entry. */
  readonly electMs: number;
  /** From this replica's election until its guest had consumed all input of earlier views. */
  readonly catchUpMs: number;
  /** From when the guest had caught up until its output was enabled. */
  readonly gateMs: number;
}

export class FailoverClock {
  last: FailoverTimes | null = null;
  private heartbeatAt: number | null = null;
  private candidateAt: number | null = null;
  private leadingAt: number | null = null;
  private caughtUpAt: number | null = null;

  onHeartbeat(at: number): void {
    this.heartbeatAt = at;
    this.candidateAt = null;
  }

  suspect(ofPrimary: boolean, now: number): void {
    if (ofPrimary) this.heartbeatAt ??= now;
  }

  candidate(now: number): void {
    this.candidateAt ??= now;
  }

  leading(now: number): void {
    this.leadingAt = now;
    this.caughtUpAt = null;
  }

  caughtUp(at: number): void {
    this.caughtUpAt ??= at;
  }

  gateOpened(view: number, at: number): void {
    // Output is enabled again when the VM reboots within a view. That is not a failover.
    if (this.last?.view === view) return;
    const leadingAt = this.leadingAt ?? at;
    const candidateAt = Math.min(this.candidateAt ?? leadingAt, leadingAt);
    const caughtUpAt = this.caughtUpAt ?? at;
    this.last = {
      view,
      openedAt: at,
      detectMs: candidateAt - (this.heartbeatAt ?? candidateAt),
      electMs: leadingAt - candidateAt,
      catchUpMs: caughtUpAt - leadingAt,
      gateMs: at - caughtUpAt,
    };
  }
}
