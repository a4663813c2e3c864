/**
 * Writes one piece of persistent state in the background: one write at a time, and with back-off after a
 * failure.
 */
import type { Milliseconds } from '../consensus/types.js';
import { bounds } from '../lib/bounds.js';
import { messageOf } from '../lib/errors.js';
import type { EnginePorts } from './types.js';

export interface StoreJobPorts extends Pick<EnginePorts, 'clock' | 'log'> {
  stopped(): boolean;
}

export class StoreJob {
  private readonly failureText: string;
  private readonly ports: StoreJobPorts;
  private running: Promise<void> | null = null;
  private backOffMs: Milliseconds = 0;
  private retryAt: Milliseconds = -Infinity;

  /** `failureText` is logged with the first error of a series. */
  constructor(failureText: string, ports: StoreJobPorts) {
    this.failureText = failureText;
    this.ports = ports;
  }

  /** Whether the last write failed. */
  get failing(): boolean {
    return this.backOffMs > 0;
  }

  get busy(): boolean {
    return this.running !== null;
  }

  /** Lets the next attempt skip the back-off. */
  retryNow(): void {
    this.retryAt = -Infinity;
  }

  /** Resolves when no write is under way. */
  async idle(): Promise<void> {
    while (this.running !== null) await this.running;
  }

  /**
   * Does nothing during a write or a back-off, so the owner calls it on each tick until its state is stored.
   * `stored` is called after a success, unless the replica has stopped.
   */
  attempt(write: () => Promise<void>, stored: () => void): void {
    if (this.running !== null || this.ports.clock.now() < this.retryAt) return;
    this.running = write().then(
      () => {
        this.running = null;
        this.backOffMs = 0;
        if (!this.ports.stopped()) stored();
      },
      (error: unknown) => this.backOff(error),
    );
  }

  private backOff(error: unknown): void {
    if (!this.failing) this.ports.log('error', `${this.failureText}: ${messageOf(error)}`);
    this.running = null;
    this.backOffMs = Math.min(Math.max(2 * this.backOffMs, bounds.storeRetryMinMs), bounds.storeRetryMaxMs);
    this.retryAt = this.ports.clock.now() + this.backOffMs;
  }
}
