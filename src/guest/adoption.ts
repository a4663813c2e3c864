/**
 * Decides whether a guest that has outlived its daemon may continue as the VM.
 *
 * A primary marks its guest with its view before that guest serves. The mark stays with the QEMU process, and
 * certifies that the guest has all state that clients have seen up to and including that view. No guest
 * serves before its primary has committed a log entry for the in-sync set. So a marked guest has the newest
 * state until the log has such an entry of a later view, or a later boot.
 *
 * The mark is removed before anything else changes the guest, so a guest with a half-applied checkpoint has
 * no mark.
 */
import { entryKinds } from '../ports/data-plane.js';
import type { GuestMark } from '../ports/guest.js';
import { type LogTail, viewOfOp } from '../wire/view-table.js';
import type { View } from '../wire/viewstamp.js';
import type { LoggedEntry } from './bootable-set.js';
import type { EndReason } from './disruptions.js';

/** The log as a daemon finds it at its start. */
export interface RecoveredFacts {
  readonly tail: LogTail;
  /** The log's last entry for the in-sync set, and its last `vm-boot` entry. */
  readonly setEntries: readonly LoggedEntry[];
  /** The view of the last entry that the log has discarded; 0: it has discarded none. */
  readonly baseView: View;
}

/** Returns the proof in the recovered log that the guest is obsolete; null: there is none. Later entries may be. */
export function whyObsolete(mark: GuestMark, { tail, setEntries }: RecoveredFacts): EndReason | null {
  const boot = setEntries.find(({ kind, op }) => kind === entryKinds.vmBoot && op > mark.bootOp);
  if (boot !== undefined) return { cause: 'superseded', op: boot.op };
  const view = Math.max(
    ...setEntries.filter(({ kind }) => kind === entryKinds.inSync).map(({ op }) => viewOfOp(tail.table, op)),
  );
  return view > mark.view ? { cause: 'stale', view } : null;
}

/** Whether the recovered log lacks entries that could show the guest to be obsolete. It must not resume then. */
export function isUnprovable(mark: GuestMark, { tail, baseView }: RecoveredFacts): boolean {
  return tail.last.op < mark.bootOp || baseView > mark.view;
}
