/** Proposes the log entries that record the in-sync set: one at a time, each until it is committed. */
import type { Milliseconds, NodeId } from '../consensus/types.js';
import { maskOf } from '../guest/in-sync.js';
import { bounds } from '../lib/bounds.js';
import type { View } from '../wire/viewstamp.js';
import type { BackupsEffect, BackupsFacts, CommittedSet } from './types.js';

interface Proposal {
  readonly entry: Extract<BackupsEffect, { type: 'propose' }>['entry'];
  readonly at: Milliseconds;
  readonly retryMs: Milliseconds;
}

export class SetEntries {
  private view: View = 0;
  private count = 0;
  private proposed: Proposal | null = null;
  /** The `count` of a committed log entry that must be repeated, because a member may have missed it. */
  private staleCount = 0;

  begin(view: View): void {
    this.view = view;
    this.proposed = null;
  }

  /** Returns the in-sync set that is proposed and not yet committed, or null if there is none. */
  pending(committed: CommittedSet | null): readonly NodeId[] | null {
    return this.isLastProposed(committed) ? null : (this.proposed?.entry.members ?? null);
  }

  /**
   * Makes `become` propose the committed in-sync set again, because a member may have missed its log entry.
   */
  renew(committed: CommittedSet | null): void {
    if (committed !== null) this.staleCount = committed.count;
  }

  /**
   * Returns true if `members` is the committed in-sync set, and no pending entry will change that. Otherwise
   * works toward that: it proposes `members`, or repeats the pending entry when a retry is due.
   */
  become(
    members: readonly NodeId[],
    { now, committed, durable }: BackupsFacts,
    out: BackupsEffect[],
  ): boolean {
    const areBootable = (set: readonly NodeId[]): boolean =>
      set.length > 1 && set.every((node) => durable.includes(node));
    if (committed !== null && this.isLastProposed(committed)) {
      this.proposed = null;
      const { count, bootable = false } = committed;
      const isSame = maskOf(committed.members) === maskOf(members) && bootable === areBootable(members);
      if (isSame && count !== this.staleCount) return true;
    }
    const { proposed } = this;
    if (proposed !== null && now - proposed.at < proposed.retryMs) return false;
    // A pending entry may still be committed, so it is repeated and not replaced. The repetition keeps its
    // `count`. Otherwise, if commits took longer than the retry interval, the committed entry would never be
    // the last one proposed.
    const entry = proposed?.entry ?? {
      members,
      count: ++this.count,
      ...(areBootable(members) && { bootable: true }),
    };
    const retryMs =
      proposed === null ? bounds.releaseRetryMs : Math.min(2 * proposed.retryMs, bounds.releaseAloneMs);
    this.proposed = { entry, at: now, retryMs };
    out.push({ type: 'propose', entry });
    return false;
  }

  private isLastProposed(committed: CommittedSet | null): boolean {
    return committed?.view === this.view && committed.count === this.count;
  }
}
