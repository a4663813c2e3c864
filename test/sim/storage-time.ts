/** The time that a simulated host's storage takes. Guests' own disk writes and checkpoints' take none. */
import type { PlaneProgress } from '../../src/ports/data-plane.js';

interface Request {
  leftMs: number;
  readonly hangs: () => boolean;
  readonly resolve: () => void;
  readonly reject: (error: Error) => void;
}

export class StorageTime {
  /** Of every fsync while the storage is slow; 0: it is not. */
  fsyncMs = 0;
  private readonly usualMs: number;
  private requests: Request[] = [];
  private log = { busy: false, forMs: 0 };

  constructor(usualMs: number) {
    this.usualMs = usualMs;
  }

  /** Of a vote, a note or a record. */
  get fileFsyncMs(): number {
    return Math.max(this.usualMs, this.fsyncMs);
  }

  /** Resolves after `ms` in which the volume did not hang. Rejects if the process dies first. */
  take(ms: number, hangs: () => boolean): Promise<void> {
    if (ms === 0 && !hangs()) return Promise.resolve();
    return new Promise((resolve, reject) => this.requests.push({ leftMs: ms, hangs, resolve, reject }));
  }

  /** In each step in which the host's event loop runs. */
  step(elapsedMs: number): void {
    if (this.requests.length === 0) return;
    this.requests = this.requests.filter((request) => {
      if (request.hangs() || (request.leftMs -= elapsedMs) > 0) return true;
      request.resolve();
      return false;
    });
  }

  /** Whether the log's writer may finish a batch in this step. */
  finishesBatch(elapsedMs: number, progress: () => PlaneProgress): boolean {
    if (this.fsyncMs === 0) return true;
    const { lastOp, durableOp } = progress();
    const busy = lastOp > durableOp;
    const forMs = elapsedMs + (busy && !this.log.busy ? 0 : this.log.forMs);
    const finishes = forMs >= this.fsyncMs;
    this.log = { busy, forMs: finishes ? 0 : forMs };
    return finishes;
  }

  abort(): void {
    for (const { reject } of this.requests.splice(0)) reject(new Error('the process has died'));
  }
}
