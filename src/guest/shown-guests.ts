/**
 * Decides whether the guest of an unreachable member is worth waiting for.
 *
 * A member's host shows its guest to the peers that its daemon does not reach, for as long as that guest's QEMU
 * exists. The member is then not silent, and the VM does not boot without it (succession.ts). A guest that the
 * log proves obsolete is ignored, by the rules with which its own daemon would end it (adoption.ts).
 */
import type { Milliseconds, NodeId } from '../consensus/types.js';
import { entryKinds } from '../ports/data-plane.js';
import type { GuestMark, ShownGuest } from '../ports/guest.js';
import type { Op, View } from '../wire/viewstamp.js';
import type { SetMembership } from './in-sync.js';
import type { GuestState } from './state.js';

export interface StampedEntry {
  readonly kind: number;
  readonly op: Op;
  readonly view: View;
}

/** Returns what this member's host shows; null: its guest could not continue the VM. */
export function guestToShow(state: GuestState, mark: GuestMark | null): ShownGuest | null {
  if (mark !== null) return { mark: { view: mark.view, bootOp: mark.bootOp } };
  return state.phase === 'running' && !state.conditions.has('stale') ? { mark: null } : null;
}

export class ShownGuests {
  private readonly shownAt = new Map<NodeId, Milliseconds>();
  /** By kind: the log's last entry for the in-sync set, and its last `vm-boot` entry. */
  private readonly last = new Map<number, StampedEntry>();

  constructor(recovered: readonly StampedEntry[]) {
    for (const entry of recovered) this.onEntry(entry);
  }

  onEntry({ kind, op, view }: StampedEntry): void {
    if (kind === entryKinds.inSync || kind === entryKinds.vmBoot) this.last.set(kind, { kind, op, view });
  }

  /** The log is truncated after `agreeOp`. The entries that it loses prove nothing. */
  follows(agreeOp: Op): void {
    for (const [kind, { op }] of this.last) if (op > agreeOp) this.last.delete(kind);
  }

  /** The host of `member` shows `guest`. `set`: the member's standing in the in-sync set. */
  onShown(now: Milliseconds, member: NodeId, guest: ShownGuest, set: SetMembership): void {
    if (this.mayBeNewest(guest, set)) this.shownAt.set(member, now);
  }

  /** When the member's host last showed a guest that may have the VM's newest state. */
  lastShownAt(member: NodeId): Milliseconds {
    return this.shownAt.get(member) ?? -Infinity;
  }

  private mayBeNewest({ mark }: ShownGuest, set: SetMembership): boolean {
    if (mark === null) return set === 'in';
    const bootOp = this.last.get(entryKinds.vmBoot)?.op ?? 0;
    const servedView = this.last.get(entryKinds.inSync)?.view ?? 0;
    return set !== 'out' && mark.bootOp >= bootOp && mark.view >= servedView;
  }
}
