/** The events that concern the entire VM, and the rule for when a change of its protection is announced. */
import type { Milliseconds, NodeId } from '../consensus/types.js';
import type { HaltCause, Verdict } from './verdict.js';

export type ProtectionLevel = 'protected' | 'degraded' | 'unprotected';

export type Announcement =
  /** This replica's guest now serves in place of the guest of member `from`. */
  | { readonly type: 'failover'; readonly from: NodeId }
  | { readonly type: 'boot'; readonly reason: string }
  | { readonly type: 'halt'; readonly cause: HaltCause }
  /** `verdict` is null when there is no primary. */
  | { readonly type: ProtectionLevel; readonly verdict: Verdict<NodeId> | null };

export class ProtectionWatch {
  private readonly settleMs: Milliseconds;
  /** The protection level announced last; null: none since this replica became primary or the VM started. */
  private announced: ProtectionLevel | null = null;
  private disksDiffered = false;
  private quietUntil: Milliseconds = Infinity;

  /**
   * `settleMs`: the time allowed for an election, and for backups to join the new view, before that counts as
   * a loss of protection.
   */
  constructor(settleMs: Milliseconds) {
    this.settleMs = settleMs;
  }

  /**
   * Returns the announcement that is due, if any. `verdict` is this replica's own protection verdict if it is
   * the primary, `quiet` if another primary announces or the VM is starting, and null if there is no primary.
   */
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
    const disksDiffer = verdict?.disksDiffer !== undefined;
    const isNewFinding = disksDiffer && !this.disksDiffered;
    this.disksDiffered = disksDiffer;
    if (level === this.announced && !isNewFinding) return null;
    this.announced = level;
    return { type: level, verdict };
  }
}

function levelOf(verdict: Verdict<NodeId> | null): ProtectionLevel {
  if (verdict === null || verdict.tolerated === 0) return 'unprotected';
  return verdict.tolerated < verdict.designed ? 'degraded' : 'protected';
}
