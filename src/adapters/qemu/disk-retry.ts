/** QEMU pauses a guest whose disk request fails, and repeats all failed requests when it is resumed. Each reports its own error. */
import { bounds } from '../../lib/bounds.js';

export class DiskRetry {
  private readonly resume: () => Promise<void>;
  private scheduled = false;

  /** `resume` is called again if it rejects. */
  constructor(resume: () => Promise<void>) {
    this.resume = resume;
  }

  /** One timer runs, however many requests have failed. */
  schedule(): void {
    if (this.scheduled) return;
    this.scheduled = true;
    setTimeout(() => {
      this.scheduled = false;
      this.resume().catch(() => this.schedule());
    }, bounds.diskRetryMs);
  }
}
