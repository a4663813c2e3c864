/**
 * When a guest that has outlived its daemon may continue as the VM.
 *
 * A primary marks its guest with its view before that guest serves. The mark stays with the QEMU process, and says that the
 * guest has all that clients were told up to and including that view. No guest serves before an in-sync entry of its
 * primary's view is committed. So a marked guest is the newest state until the log has such an entry of a later view, or a
 * later boot. The mark is removed before anything else changes the guest, so a half-applied checkpoint has none.
 */
import { entryKinds } from '../ports/data-plane.js';
import type { GuestMark } from '../ports/guest.js';
import { viewOfOp } from '../wire/view-table.js';
import type { LogTail } from '../wire/view-table.js';
import type { View } from '../wire/viewstamp.js';
import type { LoggedEntry } from './bootable-set.js';

/** The log as a daemon finds it at its start. */
export interface RecoveredFacts {
  readonly tail: LogTail;
  /** Its last in-sync and vm-boot entries. */
  readonly setEntries: readonly LoggedEntry[];
  /** The view of the last entry that it no longer has; 0: it has all. */
  readonly baseView: View;
}

/** Why the recovered log rules the guest out; null: only entries that are still to come can. */
export function whyStale(mark: GuestMark, { tail, setEntries, baseView }: RecoveredFacts): string | null {
  if (tail.last.op < mark.bootOp || baseView > mark.view) return 'the log lacks entries that could tell';
  if (setEntries.some(({ kind, op }) => kind === entryKinds.vmBoot && op > mark.bootOp))
    return 'the VM has booted since';
  const isLater = ({ kind, op }: LoggedEntry): boolean =>
    kind === entryKinds.inSync && viewOfOp(tail.table, op) > mark.view;
  return setEntries.some(isLater) ? 'another guest may have served since' : null;
}
