/**
 * Detects that the VM's network does not reach a replica. This class is pure: it only compares frame counts.
 *
 * Each replica counts the frames for the VM that arrive on its tap, and taps on the same network count alike.
 * A primary whose tap is silent while another's is not serves no client, however well the replicas reach each
 * other. A failed link or a firewall separates it from the clients.
 */
import type { Milliseconds, NodeId } from '../../consensus/types.js';

export interface LanWatchOptions {
  /** How long a tap must have been silent while other taps received frames. */
  readonly deafMs: Milliseconds;
  /** How many frames another tap must have received meanwhile. A single lost frame proves nothing. */
  readonly framesMin: number;
}

interface Tap {
  frames: number;
  movedAt: Milliseconds;
  reportedAt: Milliseconds;
  /** Each other tap's count when this tap last received a frame, and when that tap first reported more. */
  readonly others: Map<NodeId, { readonly frames: number; readonly moreAt: Milliseconds | null }>;
}

export class LanWatch {
  private readonly options: LanWatchOptions;
  private readonly self: NodeId;
  private readonly taps = new Map<NodeId, Tap>();

  constructor(options: LanWatchOptions, self: NodeId) {
    this.options = options;
    this.self = self;
  }

  /** Records a member's count. `frames`: the total that its tap has received since the member started. */
  recordFrames(member: NodeId, frames: number, now: Milliseconds): void {
    const tap = this.taps.get(member);
    if (tap !== undefined) tap.reportedAt = now;
    // Any change counts as activity, even a decrease, which means that the member has restarted.
    if (tap !== undefined && frames === tap.frames) return;
    const others = [...this.taps].map(([other, { frames: count }]) => {
      return [other, { frames: count, moreAt: null }] as const;
    });
    this.taps.set(member, { frames, movedAt: now, reportedAt: now, others: new Map(others) });
    for (const other of this.taps.values()) {
      // Reports are delayed, so frames reported just after another tap's activity may be the same traffic.
      const same = now - other.movedAt < this.options.deafMs / 3;
      // The frames that a newly seen member received earlier are no evidence against the other taps.
      const before = other.others.get(member);
      if (same || before === undefined) other.others.set(member, { frames, moreAt: null });
      else if (before.moreAt === null) other.others.set(member, { ...before, moreAt: now });
    }
  }

  gone(member: NodeId): void {
    this.taps.delete(member);
    for (const tap of this.taps.values()) tap.others.delete(member);
  }

  /**
   * If the tap of `member` has been silent for a while, returns the members whose taps received frames
   * meanwhile. The member with the most frames is first.
   */
  receivingInstead(member: NodeId, now: Milliseconds): NodeId[] {
    const tap = this.taps.get(member);
    if (tap === undefined || now - tap.movedAt < this.options.deafMs) return [];
    const since = [...this.taps].map(([other, { frames, movedAt }]) => {
      const before = tap.others.get(other);
      return { other, frames: frames - (before?.frames ?? frames), movedAt, moreAt: before?.moreAt ?? null };
    });
    return since
      .filter(({ other, frames, movedAt, moreAt }) => {
        // Clients that get no response retry at growing intervals, so allow a long window.
        const lately = now - movedAt < 4 * this.options.deafMs;
        // Clients do retry, so require a second increase. A single one may be a very late report of old
        // traffic.
        const again = moreAt !== null && movedAt - moreAt >= this.options.deafMs / 3;
        // A peer's count may lag: it reports rarely while it is idle, and late over a slow link.
        const isCurrent =
          member === this.self || (moreAt !== null && tap.reportedAt - moreAt >= this.options.deafMs);
        return other !== member && lately && again && isCurrent && frames >= this.options.framesMin;
      })
      .sort((a, b) => b.frames - a.frames)
      .map(({ other }) => other);
  }
}
