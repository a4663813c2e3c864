/** Changes of the in-sync set, as a primary proposes them: one entry after the other, and nothing relies on one before it is committed. */
import type { Milliseconds, NodeId } from '../consensus/types.js';
import { bounds } from '../lib/bounds.js';
import { entryKinds } from '../ports/data-plane.js';
import type { DataPlane } from '../ports/data-plane.js';
import type { View } from '../wire/viewstamp.js';
import { encodeInSync, maskOf } from '../guest/in-sync.js';
import type { InSyncSet } from '../guest/in-sync.js';
import type { EnginePorts } from './types.js';

export class SetEntries {
  private readonly set: InSyncSet;
  private readonly plane: DataPlane;
  private readonly log: EnginePorts['log'];
  /** Whether the disks of these members could boot (src/guest/heirs.ts). */
  areBootable: (members: readonly NodeId[]) => boolean = () => false;
  private view: View = 0;
  private count = 0;
  private proposed: { readonly members: readonly NodeId[]; readonly at: Milliseconds } | null = null;
  /** The entry during which a member of the set was away. */
  private staleCount = 0;

  constructor(
    set: InSyncSet,
    { plane, log }: { readonly plane: DataPlane; readonly log: EnginePorts['log'] },
  ) {
    this.set = set;
    this.plane = plane;
    this.log = log;
  }

  begin(view: View): void {
    this.view = view;
    this.proposed = null;
  }

  /** Of this view, and the last that was proposed in it: nothing that is on its way will change it. */
  get areSettled(): boolean {
    const { current } = this.set;
    return current !== null && current.view === this.view && current.count === this.count;
  }

  /** The set that is proposed and not yet committed; null: none is. */
  get pending(): readonly NodeId[] | null {
    return this.areSettled ? null : (this.proposed?.members ?? null);
  }

  has(members: readonly NodeId[]): boolean {
    return this.areSettled && maskOf(this.set.current!.members) === maskOf(members);
  }

  /** A member of the set is away, or was: it may not know the set, and has to read of it in another entry. */
  isAway(): void {
    if (this.set.current !== null) this.staleCount = this.set.current.count;
  }

  /** Whether these are the in-sync set; if not, they are proposed. */
  become(members: readonly NodeId[], now: Milliseconds): boolean {
    if (this.areSettled) {
      this.proposed = null;
      const { count, bootable = false } = this.set.current!;
      if (this.has(members) && count !== this.staleCount && bootable === this.areBootable(members))
        return true;
    }
    if (this.proposed !== null && now - this.proposed.at < bounds.releaseRetryMs) return false;
    // What was proposed and has not come may still come: it is repeated, not replaced.
    const next = this.proposed?.members ?? members;
    this.proposed = { members: next, at: now };
    const payload = encodeInSync({
      members: next,
      count: ++this.count,
      ...(this.areBootable(next) && { bootable: true }),
    });
    const before = this.set.current?.members.length ?? 1;
    this.log(next.length === 1 || before === 1 ? 'info' : 'debug', 'the in-sync set changes', {
      members: next,
    });
    this.plane.propose(entryKinds.inSync, payload);
    return false;
  }
}
