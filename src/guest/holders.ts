/**
 * Which members may still have a whole copy of the guest. A new boot ends all copies there are, so it takes proof that there
 * are none: a member that is merely out of reach may have the last one.
 *
 * Guests come from the log alone: a vm-boot starts them, and a vm-sync makes its target a copy. So a member that had none
 * when it had taken all entries up to some op has none until a later entry gives it one, whatever becomes of its connection
 * or its process. What a process that has just started finds in its log it has not seen: any member may have got a guest there.
 */
import type { NodeId } from '../consensus/types.js';
import { entryKinds } from '../ports/data-plane.js';
import type { GuestReport } from '../wire/engine-mail.js';
import { firstVerification, sessionsPerView } from '../wire/transfer-messages.js';
import type { Op } from '../wire/viewstamp.js';
import { bootModes } from './boot-policy.js';
import type { LoggedEntry } from './bootable-set.js';

/** A vm-sync names its session and its target (native/plane/transfer/transfer.h: VmSyncPayload). */
const vmSyncBytes = 16;
const vmSyncTargetAt = 9;

export class Holders {
  /** Members that can run a guest. */
  private readonly members: readonly NodeId[];
  /** The entry by which a member may have got its guest, and the one as of which it was known to have none. */
  private readonly gotAt = new Map<NodeId, Op>();
  private readonly noneAt = new Map<NodeId, Op>();
  /** Entries up to here were in the log before this process, or were passed over. */
  private unseenOp: Op;
  /** What of them the primary's log has, too. */
  private agreedOp: Op = 0;
  private toldOp: Op = 0;

  constructor(members: readonly NodeId[], lastOp: Op) {
    this.members = members;
    this.unseenOp = lastOp;
  }

  /**
   * What this replica says of its own guest is as of this entry. Only committed ones count: others may be replaced, and what
   * comes in their place comes through here.
   */
  asOf(commitOp: Op): Op {
    return Math.max(this.toldOp, Math.min(this.agreedOp, commitOp));
  }

  /** The log goes on behind `agreeOp`, or begins anew behind it: what was there before comes no more, what follows does. */
  follows(agreeOp: Op, anew: boolean): void {
    this.unseenOp = anew ? agreeOp : Math.min(this.unseenOp, agreeOp);
    this.agreedOp = this.unseenOp;
  }

  /** An entry has come through the log. `proposer`: who led its view; null: not known. */
  told({ kind, op, payload }: LoggedEntry, proposer: NodeId | null): void {
    this.toldOp = op;
    if (kind === entryKinds.vmBoot) {
      const alone = payload[0] === bootModes.clone ? proposer : null;
      // Whoever has a guest of an earlier boot ends it.
      for (const member of this.members)
        (alone === null || member === alone ? this.gotAt : this.noneAt).set(member, op);
    }
    if (kind !== entryKinds.vmSync || payload.length < vmSyncBytes) return;
    const session = new DataView(payload.buffer, payload.byteOffset).getBigUint64(0, true);
    if (Number(session % BigInt(sessionsPerView)) < firstVerification)
      this.gotAt.set(payload[vmSyncTargetAt]!, op);
  }

  said(member: NodeId, report: GuestReport): void {
    if (report.phase === 'absent' || report.phase === 'quarantined') this.gone(member, report.asOf);
  }

  /** The VM has halted at this entry, which ends every guest. */
  halted(op: Op): void {
    for (const member of this.members) this.gone(member, op);
  }

  /** Its guest is lost, or given up: an operator says so. */
  giveUp(member: NodeId): void {
    this.gone(member, Math.max(this.toldOp, this.unseenOp));
  }

  private gone(member: NodeId, asOf: Op): void {
    this.noneAt.set(member, Math.max(asOf, this.noneAt.get(member) ?? 0));
  }

  /** The newest entry by which the member may have got a guest that it still has; 0: it has none. */
  mayHoldSince(member: NodeId): Op {
    const gotAt = Math.max(this.gotAt.get(member) ?? 0, this.unseenOp);
    return this.members.includes(member) && (this.noneAt.get(member) ?? 0) < gotAt ? gotAt : 0;
  }
}
