/**
 * Makes the resyncs of different VMs on one host take turns. `HostTurn` is pure: from what this replica wants
 * to do and the tickets (posted requests for a turn) of the other VMs, it computes this replica's ticket.
 *
 * A resync starts when no other ticket is ahead of its own. There are no locks, and every ticket expires. A
 * target gets its host's turn to receive before its source requests a turn to send, and a sender never waits
 * for a receiver's ticket. So hosts cannot deadlock.
 */
import type { Milliseconds } from '../consensus/types.js';
import { bounds } from '../lib/bounds.js';
import type { Ticket } from '../ports/turn-board.js';

export type Want = Omit<Ticket, 'since'>;

/**
 * Whether `own` must wait for `other`. A VM never waits for the resync of a VM that has more backups in sync,
 * even if that resync is already running.
 */
function isAhead(other: Ticket, own: Ticket, now: Milliseconds): boolean {
  if (other.kind === 'failover') return now - other.since < bounds.turnFailoverMs;
  if (other.kind !== own.kind || other.backups > own.backups) return false;
  if (other.running) return now - other.since < bounds.turnMaxMs;
  return other.backups < own.backups || other.since < own.since;
}

export class HostTurn {
  /** This VM's request for a turn to resync. The caller must post it on the host's `TurnBoard`. */
  ticket: Ticket | null = null;
  granted = false;
  private wanted: Ticket | null = null;
  private unusedSince: Milliseconds = 0;
  /**
   * After an unused turn to resync or a failed resync, this replica lets all other VMs go first until
   * `until`. The back-off does not apply while its VM has fewer than `backups` backups in sync.
   */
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
