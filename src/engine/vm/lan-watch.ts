/**
 * Whether the VM's network reaches this replica. Pure: counts in, an answer out.
 *
 * Each replica counts the frames for the VM that its tap shows; taps that hear the same network count alike. A primary
 * whose tap is silent while another's is not serves nobody, however well the replicas hear each other: a cable, or a firewall,
 * is between it and the clients.
 */
import type { Milliseconds, NodeId } from '../../consensus/types.js';

export interface LanWatchOptions {
  /** So long a tap must have been silent while others heard something. */
  readonly deafMs: Milliseconds;
  /** So many frames others must have heard meanwhile: a lost one proves nothing. */
  readonly framesMin: number;
}

interface Ear {
  frames: number;
  movedAt: Milliseconds;
  /** What the others had heard when this one heard something last, and when they first told of more. */
  readonly others: Map<NodeId, { readonly frames: number; readonly moreAt: Milliseconds | null }>;
}

export class LanWatch {
  private readonly options: LanWatchOptions;
  private readonly ears = new Map<NodeId, Ear>();

  constructor(options: LanWatchOptions) {
    this.options = options;
  }

  /** `frames`: heard by this member since its start. */
  heard(member: NodeId, frames: number, now: Milliseconds): void {
    const ear = this.ears.get(member);
    // One that counts anew has restarted.
    if (ear !== undefined && frames === ear.frames) return;
    const others = [...this.ears].map(([other, { frames: count }]) => {
      return [other, { frames: count, moreAt: null }] as const;
    });
    this.ears.set(member, { frames, movedAt: now, others: new Map(others) });
    for (const other of this.ears.values()) {
      // Reports come late: what a member tells just after another one heard something may be the same traffic.
      const same = now - other.movedAt < this.options.deafMs / 3;
      // What a newcomer had heard before says nothing about the others.
      const before = other.others.get(member);
      if (same || before === undefined) other.others.set(member, { frames, moreAt: null });
      else if (before.moreAt === null) other.others.set(member, { ...before, moreAt: now });
    }
  }

  gone(member: NodeId): void {
    this.ears.delete(member);
    for (const ear of this.ears.values()) ear.others.delete(member);
  }

  /** Members that hear the network while `member` has not for a while, the one that hears most first. */
  hearingInstead(member: NodeId, now: Milliseconds): NodeId[] {
    const ear = this.ears.get(member);
    if (ear === undefined || now - ear.movedAt < this.options.deafMs) return [];
    const since = [...this.ears].map(([other, { frames, movedAt }]) => {
      const before = ear.others.get(other);
      return { other, frames: frames - (before?.frames ?? frames), movedAt, moreAt: before?.moreAt ?? null };
    });
    return since
      .filter(({ other, frames, movedAt, moreAt }) => {
        // Clients that get no answer ask less and less often.
        const lately = now - movedAt < 4 * this.options.deafMs;
        // They do ask again. One report that came very late tells of the same traffic.
        const again = moreAt !== null && movedAt - moreAt >= this.options.deafMs / 3;
        return other !== member && lately && again && frames >= this.options.framesMin;
      })
      .sort((a, b) => b.frames - a.frames)
      .map(({ other }) => other);
  }
}
