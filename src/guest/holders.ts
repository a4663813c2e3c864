/**
 * Tracks which members may still have a guest. A new boot stops all existing guests, so it needs proof that
 * there are none: a member that is merely unreachable may have the last one.
 *
 * Only log entries create guests: a `vm-boot` entry starts them, and a `vm-sync` entry, which fixes the
 * checkpoint of a resync, gives one to its target. So a member that had no guest after it had processed all
 * entries up to some op has none until a later entry gives it one, whatever happens to its connection or its
 * process.
 *
 * A daemon does not replay the entries that it finds in its log at its start. It must assume that they have
 * given a guest to any member.
 */
import type { NodeId } from '../consensus/types.js';
import { entryKinds } from '../ports/data-plane.js';
import type { GuestReport } from '../wire/engine-mail.js';
import { firstVerification, sessionsPerView } from '../wire/transfer-messages.js';
import type { Op } from '../wire/viewstamp.js';
import { bootModes } from './boot-policy.js';
import type { LoggedEntry } from './bootable-set.js';

/**
 * The size of a `vm-sync` log entry, which fixes the checkpoint of a resync and names its session and target
 * (`VmSyncPayload` in native/plane/transfer/transfer.h).
 */
const vmSyncBytes = 16;
const vmSyncTargetAt = 9;

export class Holders {
  /** Members that can run a guest. */
  private readonly members: readonly NodeId[];
  /**
   * For each member: the op of the last entry that may have given it a guest (`gotAt`), and the last op at
   * which it is known to have had none (`noneAt`).
   */
  private readonly gotAt = new Map<NodeId, Op>();
  private readonly noneAt = new Map<NodeId, Op>();
  /**
   * This process has not seen the entries up to this op: they were in the log at its start, or were skipped.
   */
  private unseenOp: Op;
  /** The last entry up to `unseenOp` that is known to be in the primary's log too. */
  private agreedOp: Op = 0;
  private lastSeenOp: Op = 0;

  constructor(members: readonly NodeId[], lastOp: Op) {
    this.members = members;
    this.unseenOp = lastOp;
  }

  /**
   * Returns the op as of which this replica's report about its own guest holds. Entries from before this
   * process's start count only if they are committed: others may be replaced, and their replacements will be
   * passed to `onEntry`.
   */
  asOf(commitOp: Op): Op {
    return Math.max(this.lastSeenOp, Math.min(this.agreedOp, commitOp));
  }

  /**
   * Called when this replica starts to follow a primary. Its log is truncated after `agreeOp` or, if
   * `restarted`, is emptied and restarts there. `onEntry` will see the entries after `agreeOp`, and none
   * before.
   */
  follows(agreeOp: Op, restarted: boolean): void {
    this.unseenOp = restarted ? agreeOp : Math.min(this.unseenOp, agreeOp);
    this.agreedOp = this.unseenOp;
  }

  /**
   * Called for each committed entry. `proposer` is the primary of the entry's view; null: it is not known.
   */
  onEntry({ kind, op, payload }: LoggedEntry, proposer: NodeId | null): void {
    this.lastSeenOp = op;
    if (kind === entryKinds.vmBoot) {
      const onlyBooter = payload[0] === bootModes.clone ? proposer : null;
      // Every member stops its guest of an earlier boot, so those that do not boot now have none.
      for (const member of this.members)
        (onlyBooter === null || member === onlyBooter ? this.gotAt : this.noneAt).set(member, op);
    }
    if (kind !== entryKinds.vmSync || payload.length < vmSyncBytes) return;
    const session = new DataView(payload.buffer, payload.byteOffset).getBigUint64(0, true);
    if (Number(session % BigInt(sessionsPerView)) < firstVerification)
      this.gotAt.set(payload[vmSyncTargetAt]!, op);
  }

  onReport(member: NodeId, report: GuestReport): void {
    if (report.phase === 'absent' || report.phase === 'quarantined') this.recordNoGuest(member, report.asOf);
  }

  /** Records that the VM has halted at `op`, which stops every guest. */
  halted(op: Op): void {
    for (const member of this.members) this.recordNoGuest(member, op);
  }

  /**
   * Treats the member as having no guest, without a report from it. An operator has declared that guest lost,
   * or the member is excluded from the cluster.
   */
  assumeNoGuest(member: NodeId): void {
    this.recordNoGuest(member, Math.max(this.lastSeenOp, this.unseenOp));
  }

  private recordNoGuest(member: NodeId, asOf: Op): void {
    this.noneAt.set(member, Math.max(asOf, this.noneAt.get(member) ?? 0));
  }

  /**
   * Returns the op of the newest entry that may have given the member its current guest; 0: it has no guest.
   */
  mayHoldSince(member: NodeId): Op {
    const gotAt = Math.max(this.gotAt.get(member) ?? 0, this.unseenOp);
    return this.members.includes(member) && (this.noneAt.get(member) ?? 0) < gotAt ? gotAt : 0;
  }
}
