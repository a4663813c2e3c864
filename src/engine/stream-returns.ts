/**
 * Brings a passive backup that was late back into the in-sync set, without a session. It has kept receiving epochs, but
 * output has left without it. So output first waits for it again, and it returns once it holds all that has left.
 */
import type { Milliseconds, NodeId } from '../consensus/types.js';
import { hasMember } from '../guest/in-sync.js';
import { bounds } from '../lib/bounds.js';
import type { StreamProgress } from '../ports/stream.js';
import type { Op } from '../wire/viewstamp.js';

export interface Returning {
  readonly peer: NodeId;
  /** The vm-sync with which it joined the stream. */
  readonly since: Op;
}

export interface ReturnFacts {
  readonly now: Milliseconds;
  readonly stream: Pick<StreamProgress, 'fed' | 'late' | 'current'>;
  /** `stream` goes by the newest rule that the data plane was given. */
  readonly judged: boolean;
  /** Members that output may rely on. */
  readonly guests: readonly NodeId[];
  /** Too few are in sync. */
  readonly urgent: boolean;
}

export class StreamReturns {
  private readonly members = new Map<NodeId, Returning & { dueAt: Milliseconds; awaited: boolean }>();

  /** Output has to wait for these. */
  get awaited(): Returning[] {
    return [...this.members.values()].filter(({ awaited }) => awaited);
  }

  has(peer: NodeId): boolean {
    return this.members.has(peer);
  }

  /** A set without this member is committed. */
  left(member: Returning, now: Milliseconds): void {
    this.members.set(member.peer, { ...member, dueAt: now + bounds.streamReturnMs, awaited: false });
  }

  /** null: all. */
  forget(peer: NodeId | null): void {
    if (peer === null) this.members.clear();
    else this.members.delete(peer);
  }

  /** Returns those that are in sync again. Output must go on waiting for them. */
  tick({ now, stream, judged, guests, urgent }: ReturnFacts): Returning[] {
    const returned: Returning[] = [];
    for (const [peer, member] of this.members) {
      if (!hasMember(stream.fed, peer)) {
        this.members.delete(peer);
      } else if (!guests.includes(peer) || (hasMember(stream.late, peer) && !urgent)) {
        this.left(member, now);
      } else if (member.awaited && judged && hasMember(stream.current, peer)) {
        this.members.delete(peer);
        returned.push(member);
      } else {
        member.awaited ||= urgent || now >= member.dueAt;
      }
    }
    return returned;
  }
}
