/**
 * Makes long resyncs take turns with those of other VMs on the same hosts (src/backups/host-turn.ts).
 *
 * The resync of a member that has no guest, or has been disconnected, needs a turn on both the source's and
 * the target's host. The target announces its turn in its report, so no session is open while it waits. Other
 * resyncs are short, and need no turn.
 */
import { HostTurn, type Want } from '../../backups/host-turn.js';
import type { Milliseconds, NodeId } from '../../consensus/types.js';
import { isInSync } from '../../guest/rank.js';
import { bounds } from '../../lib/bounds.js';
import type { TurnBoard } from '../../ports/turn-board.js';
import type { GuestPhase, GuestReport, ResyncTurn } from '../../wire/engine-mail.js';
import type { Survey } from '../vm/roster.js';

export interface TurnFacts {
  readonly now: Milliseconds;
  readonly primary: NodeId | null;
  /** This replica is the primary, and its output is enabled. */
  readonly serves: boolean;
  readonly survey: Pick<Survey, 'own' | 'others' | 'members'>;
  /** The targets of the resyncs that this replica is sending. */
  readonly targets: readonly NodeId[];
  readonly receives: boolean;
}

export class ResyncTurns {
  private readonly board: TurnBoard | undefined;
  private readonly turn = new HostTurn();
  private want: Want | null = null;
  private postedAt: Milliseconds = -Infinity;
  /** When this replica last had a primary. */
  private ledAt: Milliseconds = -Infinity;
  /**
   * When this replica was last found without a guest or without a primary, and its guest's checkpoint at that
   * time. null: it has caught up since.
   */
  private away: { readonly at: Milliseconds; readonly syncOp: number } | null = null;

  /** `board` is shared by the host's VMs. Without one, no resync waits for those of other VMs. */
  constructor(board: TurnBoard | undefined) {
    this.board = board;
  }

  /**
   * Returns whether this member's resync needs and has its turn among the host's VMs, for its report. Takes
   * the current `phase`, because a report may announce the loss of the guest before the next tick.
   */
  report(phase: GuestPhase): ResyncTurn {
    if (this.board === undefined || (this.away === null && phase !== 'absent')) return 'none';
    return this.has('receive') ? 'granted' : 'waiting';
  }

  /** On the primary: whether the member's resync still waits for other VMs on either of the two hosts. */
  isQueued({ resyncTurn }: GuestReport): boolean {
    if (this.board === undefined || resyncTurn === 'none') return false;
    return resyncTurn === 'waiting' || !this.has('send');
  }

  tick(facts: TurnFacts): void {
    const { board, turn } = this;
    if (board === undefined || facts.survey.own.witness) return;
    const { now } = facts;
    this.noteAbsence(facts);
    const want = this.wantOf(facts);
    const same = want?.kind === this.want?.kind && want?.running === this.want?.running;
    if (same && now - this.postedAt < bounds.ticketPostMs) return;
    this.want = want;
    this.postedAt = now;
    turn.step(now, want, want?.running === false ? board.others(now) : []);
    board.post(turn.ticket, now);
  }

  private has(kind: Want['kind']): boolean {
    return this.want?.kind === kind && this.turn.granted;
  }

  private noteAbsence({ now, primary, survey: { own, members } }: TurnFacts): void {
    const { phase, syncOp } = own.report!;
    if (phase === 'absent' || now - this.ledAt > bounds.turnAwayMs) this.away = { at: now, syncOp };
    if (members.some(({ node, report }) => node === primary && report !== null)) this.ledAt = now;
    if (this.away === null || phase !== 'running') return;
    // A member that has just reconnected may not know yet that it was removed from the in-sync set.
    const inSync = isInSync(own) && now - this.away.at > bounds.turnAwayMs;
    if (inSync || syncOp !== this.away.syncOp) this.away = null;
  }

  private wantOf({ primary, serves, survey, targets, receives }: TurnFacts): Want | null {
    const { own, others, members } = survey;
    const backups = members.filter(({ node, rank }) => node !== primary && rank === 'eligible').length;
    if (serves) {
      const granted = others.filter(({ report }) => report?.resyncTurn === 'granted');
      const running = granted.some(({ node }) => targets.includes(node));
      return granted.length > 0 ? { kind: 'send', backups, running } : null;
    }
    const source = others.find(({ node }) => node === primary)?.report;
    if (own.rank === 'eligible') return source == null ? { kind: 'failover', backups, running: true } : null;
    const needsResync = this.away !== null && (receives || source?.phase === 'running');
    return needsResync ? { kind: 'receive', backups, running: receives } : null;
  }
}
