/** Sessions run side by side, and take turns for the part from their vm-sync until the guest has resumed. */
import type { SessionId } from '../../wire/transfer-messages.js';

export class PauseTurns {
  private readonly begin: (session: SessionId) => void;
  /** The first has its turn. */
  private line: SessionId[] = [];

  constructor(begin: (session: SessionId) => void) {
    this.begin = begin;
  }

  has(session: SessionId): boolean {
    return this.line[0] === session;
  }

  ask(session: SessionId): void {
    if (this.line.push(session) === 1) this.begin(session);
  }

  /** Also for a session that still waits, or never asked. */
  end(session: SessionId): void {
    const hadTurn = this.has(session);
    this.line = this.line.filter((one) => one !== session);
    if (hadTurn && this.line[0] !== undefined) this.begin(this.line[0]);
  }
}
