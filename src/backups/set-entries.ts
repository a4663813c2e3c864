/** The in-sync entries that a primary proposes: one at a time, each repeated until it is committed. */
import type { Milliseconds, NodeId } from '../consensus/types.js';
import { maskOf } from '../guest/in-sync.js';
import { bounds } from '../lib/bounds.js';
import type { View } from '../wire/viewstamp.js';
import type { BackupsEffect, BackupsFacts, CommittedSet } from './types.js';

export class SetEntries {
  private view: View = 0;
  private count = 0;
  private proposed: { readonly members: readonly NodeId[]; readonly at: Milliseconds } | null = null;
  /** Of a committed entry that has to be repeated. */
  private staleCount = 0;

  begin(view: View): void {
    this.view = view;
    this.proposed = null;
  }

  /** The set that is proposed and not yet committed; null: none is. */
  pending(committed: CommittedSet | null): readonly NodeId[] | null {
    return this.isLast(committed) ? null : (this.proposed?.members ?? null);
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
    if (this.proposed !== null && now - this.proposed.at < bounds.releaseRetryMs) return false;
    // An entry that is on its way may still be committed, so it is repeated and not replaced.
    const next = this.proposed?.members ?? members;
    this.proposed = { members: next, at: now };
    const entry = { members: next, count: ++this.count };
    out.push({ type: 'propose', entry: areBootable(next) ? { ...entry, bootable: true } : entry });
    return false;
  }

  private isLast(committed: CommittedSet | null): boolean {
    return committed?.view === this.view && committed.count === this.count;
  }
}
