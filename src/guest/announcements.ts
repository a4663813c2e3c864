/** The events of the VM as a whole, and when a change of the verdict is one. */
import type { Milliseconds, NodeId } from '../consensus/types.js';
import type { HaltCause, Verdict } from './verdict.js';

export type ProtectionLevel = 'protected' | 'degraded' | 'unprotected';

export type Announcement =
  /** This replica's guest serves in the place of another's. */
  | { readonly type: 'failover'; readonly from: NodeId }
  | { readonly type: 'boot'; readonly reason: string }
  | { readonly type: 'halt'; readonly cause: HaltCause }
  /** `verdict` is null when there is no primary. */
  | { readonly type: ProtectionLevel; readonly verdict: Verdict<NodeId> | null };

export class ProtectionWatch {
  private readonly settleMs: Milliseconds;
  /** null: nothing since this replica began to lead, or the VM to run. */
  private announced: ProtectionLevel | null = null;
  private quietUntil: Milliseconds = Infinity;

  /** `settleMs`: how long an election may take, and backups to join the new view, before that counts as a loss. */
  constructor(settleMs: Milliseconds) {
    this.settleMs = settleMs;
  }

  /** `verdict`: this replica's own; 'quiet': another primary announces, or the VM is starting; null: there is no primary. */
  look(now: Milliseconds, verdict: Verdict<NodeId> | 'quiet' | null): Announcement | null {
    if (verdict === 'quiet' || verdict?.outage === 'stopped' || verdict?.outage === 'booting') {
      this.announced = null;
      this.quietUntil = now + this.settleMs;
      return null;
    }
    if (verdict !== null) this.quietUntil = Math.min(this.quietUntil, now + this.settleMs);
    const level = levelOf(verdict);
    const settled = verdict !== null && verdict.outage !== 'failover' && this.announced !== null;
    if (level !== 'protected' && !settled && now < this.quietUntil) return null;
    this.quietUntil = now + this.settleMs;
    if (level === this.announced) return null;
    this.announced = level;
    return { type: level, verdict };
  }
}

function levelOf(verdict: Verdict<NodeId> | null): ProtectionLevel {
  if (verdict === null || verdict.tolerated === 0) return 'unprotected';
  return verdict.tolerated < verdict.designed ? 'degraded' : 'protected';
}
