/**
 * Serialises the pauses of concurrent sessions. Only one session at a time may be between proposing the
 * `vm-sync` log entry that pauses the guest, and resuming it.
 */
import type { SessionId } from '../../wire/transfer-messages.js';

export class PauseTurns {
  private readonly begin: (session: SessionId) => void;
  /** The waiting sessions, in order. Only the first one may pause the guest. */
  private queue: SessionId[] = [];

  constructor(begin: (session: SessionId) => void) {
    this.begin = begin;
  }

  has(session: SessionId): boolean {
    return this.queue[0] === session;
  }

  ask(session: SessionId): void {
    if (this.queue.push(session) === 1) this.begin(session);
  }

  /** Removes the session from the queue. It may also be one that is still waiting, or that never queued. */
  end(session: SessionId): void {
    const hadTurn = this.has(session);
    this.queue = this.queue.filter((one) => one !== session);
    if (hadTurn && this.queue[0] !== undefined) this.begin(this.queue[0]);
  }
}
