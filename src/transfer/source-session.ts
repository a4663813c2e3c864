/** What the source of a state transfer knows of its session. */
import type { Milliseconds, NodeId } from '../consensus/types.js';
import type { RoundFigures } from '../ports/data-plane.js';
import type { SessionId, TransferMessage } from '../wire/transfer-messages.js';
import type { Pace } from '../backups/resync-queue.js';
import type { TransferReason } from '../backups/types.js';
import { SourceSession } from './session.js';
import type { Outcome } from './session.js';
import type { DiskDamage, DiskProgress, PauseParts, TransferRecord } from './types.js';

export type Phase =
  | 'opening'
  | 'offering'
  | 'copying'
  | 'settling'
  | 'syncing'
  | 'pausing'
  | 'final'
  | 'sending'
  | 'resuming'
  | 'confirming';

const nothing: RoundFigures = {
  ...{ pages: 0, equal: 0, sent: 0, partial: 0, found: 0, bytes: 0, overheadBytes: 0 },
  ...{ digestNs: 0, waitNs: 0, refineNs: 0, moveNs: 0 },
};
export const noDisks: DiskProgress = { passed: 0, all: 0 };

export class Session extends SourceSession<Phase, Extract<TransferMessage, { type: 'offer' }>> {
  lane = 0;
  reason: TransferReason = 'fill';
  /** When the target said last that it is preparing; null: never. */
  preparingAt: Milliseconds | null = null;
  /** When the vm-sync is proposed. */
  proposeAt: Milliseconds = 0;
  /** Since when an initial sync continues without a primary here that its target follows; null: there is one. */
  unledSince: Milliseconds | null = null;
  based = false;
  /** The newest generation of the disks that both have; 0: none; null: the peer or the VM has no generations. */
  generation: number | null = null;
  /** Of a repair (repair-slices.ts); 0: none. */
  slice = 0;
  /** Percent that this session needs the guest to be throttled by. */
  throttle = 0;
  /** How long the last round took. */
  roundMs: Milliseconds = 0;
  slowestPageMs: Milliseconds = 0;
  rounds = 0;
  /** Of all rounds that have begun. */
  begunPages = 0;
  /** When delivery stopped behind the vm-sync. */
  heldAt: Milliseconds = 0;
  /** A resync of another backup would have been done so long ago. */
  lagMs: Milliseconds = 0;
  disks = noDisks;
  /** Of disks that were compared (`checked`). */
  damage: DiskDamage = { pages: 0, first: [], next: 0 };
  /** Pages of the round that runs, and changed since it was begun. */
  roundPages = 0;
  pendingPages = 0;
  parts: PauseParts = { stopMs: 0, collectMs: 0, roundMs: 0, saveMs: 0, sendMs: 0, resumeMs: 0 };
  /** When the round, or the step of the pause, that runs was begun. */
  stepAt: Milliseconds = 0;
  /** The last round needs the guest no more: it is over, or continues from a copy. */
  finalTaken = false;
  saved = false;
  figures = nothing;
  finalFigures = nothing;
  stateBytes = 0;
  covered = 0;
}

export function sum(a: RoundFigures, b: RoundFigures): RoundFigures {
  return {
    pages: a.pages + b.pages,
    equal: a.equal + b.equal,
    sent: a.sent + b.sent,
    partial: a.partial + b.partial,
    found: a.found + b.found,
    bytes: a.bytes + b.bytes,
    overheadBytes: a.overheadBytes + b.overheadBytes,
    digestNs: a.digestNs + b.digestNs,
    waitNs: a.waitNs + b.waitNs,
    refineNs: a.refineNs + b.refineNs,
    moveNs: a.moveNs + b.moveNs,
  };
}

/** What an operator sees of the session that runs. */
export interface SourceStatus {
  readonly session: SessionId;
  readonly peer: NodeId;
  readonly phase: Phase;
  readonly reason: TransferReason;
  readonly rounds: number;
  readonly pages: number;
  readonly sent: number;
  readonly pendingPages: number;
  readonly disks: DiskProgress;
  readonly startedAt: Milliseconds;
  readonly lagMs: Milliseconds;
  readonly lane: number;
  readonly generation: number | null;
  readonly throttle: number;
  /** The target keeps its guest until all has arrived. */
  readonly staged: boolean;
  /** The target joins the checkpoint stream. */
  readonly passive: boolean;
  /** The two have turned out to share no state, so all of the disks is compared. */
  readonly full: boolean;
  /** The same for the memory in use. */
  readonly comparesAll: boolean;
}

export function statusOf(s: Session): SourceStatus {
  return {
    session: s.id,
    peer: s.peer,
    phase: s.phase,
    reason: s.reason,
    rounds: s.rounds,
    pages: s.figures.pages,
    sent: s.figures.sent,
    pendingPages: s.pendingPages,
    disks: s.disks,
    startedAt: s.startedAt,
    lagMs: s.lagMs,
    lane: s.lane,
    generation: s.generation,
    throttle: s.throttle,
    staged: s.offer?.keep ?? true,
    passive: s.offer?.stream?.passive ?? false,
    comparesAll: s.accepted && !s.based,
    full: s.accepted && !s.based && (s.generation ?? 0) === 0,
  };
}

export function paceOf({ startedAt, heldAt, figures }: Session, now: Milliseconds): Pace {
  return { pageMs: (heldAt - startedAt) / Math.max(1, figures.pages), closingMs: now - heldAt };
}

export function recordOf(s: Session, outcome: Outcome): TransferRecord {
  const { reason, based, rounds, stateBytes, damage, covered } = s;
  const last = { finalPages: s.finalFigures.pages, finalSent: s.finalFigures.sent, pauseParts: s.parts };
  return { ...s.figures, ...outcome, ...last, reason, based, rounds, stateBytes, damage, covered };
}
