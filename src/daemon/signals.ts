/**
 * Signals that a daemon gets. From the first line on each has an answer: what the system or Node do of themselves is to
 * end the process, or for SIGUSR1 to let a debugger in.
 */
export class Signals {
  private hungUp: () => void = () => undefined;
  private stop: (() => void) | null = null;
  private stopWanted = false;

  constructor() {
    for (const name of ['SIGTERM', 'SIGINT'] as const) process.on(name, () => this.wantStop());
    process.on('SIGHUP', () => this.hungUp());
    for (const name of ['SIGUSR1', 'SIGUSR2'] as const) process.on(name, () => undefined);
  }

  get stopping(): boolean {
    return this.stopWanted;
  }

  onHangUp(handler: () => void): void {
    this.hungUp = handler;
  }

  /** Called at once if the signal came during the start, which is too early to stop cleanly. */
  onStop(handler: () => void): void {
    this.stop = handler;
    if (this.stopWanted) handler();
  }

  private wantStop(): void {
    this.stopWanted = true;
    this.stop?.();
  }
}
