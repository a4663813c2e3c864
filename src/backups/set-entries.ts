/** The in-sync entries that a primary proposes: one at a time, each repeated until it is committed. */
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
  /** Of a committed entry that has to be repeated. */
  private staleCount = 0;

  begin(view: View): void {
    this.view = view;
    this.proposed = null;
  }

  /** The set that is proposed and not yet committed; null: none is. */
  pending(committed: CommittedSet | null): readonly NodeId[] | null {
    return this.isLast(committed) ? null : (this.proposed?.entry.members ?? null);
  }

  /** A member may not know this set, and has to read it in another entry. */
  renew(committed: CommittedSet | null): void {
    if (committed !== null) this.staleCount = committed.count;
  }

  /** Whether these are the in-sync set, and no entry on its way will change that. If not, they are proposed. */
  become(
    members: readonly NodeId[],
    { now, committed, durable }: BackupsFacts,
    out: BackupsEffect[],
  ): boolean {
    const areBootable = (set: readonly NodeId[]): boolean =>
      set.length > 1 && set.every((node) => durable.includes(node));
    if (committed !== null && this.isLast(committed)) {
      this.proposed = null;
      const { count, bootable = false } = committed;
      const isSame = maskOf(committed.members) === maskOf(members) && bootable === areBootable(members);
      if (isSame && count !== this.staleCount) return true;
    }
    const { proposed } = this;
    if (proposed !== null && now - proposed.at < proposed.retryMs) return false;
    // An entry that is on its way may still be committed, so it is repeated and not replaced. It keeps its count, or
    // no commit that takes longer than a retry would ever be of the last entry.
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

  private isLast(committed: CommittedSet | null): boolean {
    return committed?.view === this.view && committed.count === this.count;
  }
}
