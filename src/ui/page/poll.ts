/** Repeats a request, and knows whether its last result is still current. */
import { messageOf } from './client.js';

const pauseMs = 1000;
const currentForMs = 5000;

export class Poll<Result> {
  last: Result | null = null;
  /** When the request for `last` was sent. This is the wall clock, which also runs while the computer sleeps. */
  lastAt = 0;
  private failure: string | null = 'waiting for falcon ui';
  private stopped = false;

  constructor(request: () => Promise<Result>, changed: () => void) {
    void this.run(request, changed);
  }

  /** Why `last` must not be shown as current; null: it is. */
  get problem(): string | null {
    const isOld = Math.abs(Date.now() - this.lastAt) > currentForMs;
    return this.failure ?? (isOld ? 'no recent response from falcon ui' : null);
  }

  stop(): void {
    this.stopped = true;
  }

  private async run(request: () => Promise<Result>, changed: () => void): Promise<void> {
    while (!this.stopped) {
      const sentAt = Date.now();
      try {
        this.last = await request();
        this.lastAt = sentAt;
        this.failure = null;
      } catch (error) {
        this.failure = messageOf(error);
      }
      // An error in drawing must not end the polling.
      setTimeout(changed);
      await new Promise((resolve) => setTimeout(resolve, pauseMs));
    }
  }
}
