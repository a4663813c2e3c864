/**
 * One replica's place among the resyncs of its host. Pure: what it wants and the tickets of other VMs in, its ticket out.
 *
 * A resync starts when no ticket is ahead of its own. Nothing is locked, and every ticket loses its force after a while.
 * A target gets its host's turn to receive before its source asks for a turn to send, and a sender waits for no receiver's
 * ticket. So hosts cannot wait for each other in a cycle.
 */
import type { Milliseconds } from '../consensus/types.js';
import { bounds } from '../lib/bounds.js';
import type { Ticket } from '../ports/turn-board.js';

export type Want = Omit<Ticket, 'since'>;

/** A VM does not wait for one with more backups, not even for its running resync. */
function isAhead(other: Ticket, own: Ticket, now: Milliseconds): boolean {
  if (other.kind === 'failover') return now - other.since < bounds.turnFailoverMs;
  if (other.kind !== own.kind || other.backups > own.backups) return false;
  if (other.running) return now - other.since < bounds.turnMaxMs;
  return other.backups < own.backups || other.since < own.since;
}

export class HostTurn {
  /** To be posted. */
  ticket: Ticket | null = null;
  granted = false;
  private wanted: Ticket | null = null;
  private unusedSince: Milliseconds = 0;
  /** After a turn that it has not used, or whose resync has failed, a replica lets all others go first, unless its VM loses a backup. */
  private backOff = { until: -Infinity, ms: 0, backups: 0 };

  step(now: Milliseconds, want: Want | null, others: readonly Ticket[]): void {
    if (want?.kind !== this.wanted?.kind) this.reset();
    if (want === null) return;
    if (!this.granted) this.unusedSince = now;
    const failed = this.wanted?.running === true;
    const unused = this.ticket !== null && now - this.unusedSince >= bounds.turnUnusedMs;
    if (!want.running && (failed || unused)) {
      const ms = Math.min(Math.max(2 * this.backOff.ms, bounds.turnUnusedMs), bounds.turnMaxMs);
      this.backOff = { until: now + ms, ms, backups: want.backups };
    }
    const yields = !want.running && now < this.backOff.until && want.backups >= this.backOff.backups;
    if (yields) this.unusedSince = now;
    const since = !yields && this.wanted?.running === want.running ? this.wanted.since : now;
    this.wanted = { ...want, since };
    this.ticket = yields ? null : this.wanted;
    const own = this.ticket ?? { ...this.wanted, backups: Infinity };
    this.granted = want.running || !others.some((other) => isAhead(other, own, now));
  }

  private reset(): void {
    this.ticket = this.wanted = null;
    this.granted = false;
    this.backOff = { until: -Infinity, ms: 0, backups: 0 };
  }
}
