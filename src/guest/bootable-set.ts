/**
 * The bootable set: members whose disks may boot the VM in place of those that served last. They are the members of the last
 * in-sync entry in the log, if its primary has marked it as bootable.
 *
 * No output leaves that a member of the committed set lacks, and an entry is proposed only when all that it names have what
 * has left. So the last entry holds whether or not it was committed when its primary died. A vm-boot ends it, unless the
 * entry promises that nothing leaves the new guest before the next in-sync entry.
 */
import type { NodeId } from '../consensus/types.js';
import { entryKinds } from '../ports/data-plane.js';
import type { Op } from '../wire/viewstamp.js';
import { countAfterHalt, decodeInSync } from './in-sync.js';

/** The byte of a vm-boot that is 1 for that promise. */
export const keepsBootableAt = 2;

export interface LoggedEntry {
  readonly kind: number;
  readonly op: Op;
  readonly payload: Uint8Array;
}

export interface BootableSet {
  /** Of the in-sync entry. */
  readonly op: Op;
  /** Empty: only the disks that served last may boot. */
  readonly members: readonly NodeId[];
  /** The VM had halted, and has not booted since. */
  readonly halted: boolean;
}

const nobody: BootableSet = { op: 0, members: [], halted: false };

export class BootableSets {
  /** Ascending. More than one only while entries from before this replica's start may still be cut. */
  private sets: { readonly from: Op; readonly set: BootableSet }[] = [];
  private commitOp: Op = 0;

  /** `recovered`: the last in-sync and vm-boot entries that the log had at the start. */
  constructor(recovered: readonly LoggedEntry[]) {
    for (const entry of recovered) this.add(entry);
  }

  /** Binding only on a primary whose first entry is committed. */
  get current(): BootableSet {
    return this.sets.at(-1)?.set ?? nobody;
  }

  /** The log must not be released from here on; 0: it may. */
  get neededOp(): Op {
    return this.sets.find(({ set }) => set.members.length > 0)?.set.op ?? 0;
  }

  /** The log is never cut below this. */
  committed(op: Op): void {
    this.commitOp = Math.max(this.commitOp, op);
  }

  /** The log goes on behind `agreeOp`, or begins anew behind it. */
  follows(agreeOp: Op, anew: boolean): void {
    this.sets = anew ? [] : this.sets.filter(({ from }) => from <= Math.max(agreeOp, this.commitOp));
  }

  /** An entry has come through the log. */
  onEntry(entry: LoggedEntry): void {
    this.committed(entry.op);
    this.add(entry);
    this.sets = this.sets.slice(-1);
  }

  private add({ kind, op, payload }: LoggedEntry): void {
    if (kind === entryKinds.vmBoot) {
      const set = payload[keepsBootableAt] === 1 ? { ...this.current, halted: false } : nobody;
      this.sets.push({ from: op, set });
    } else if (kind === entryKinds.inSync) {
      const entry = decodeInSync(payload);
      const members = entry?.bootable === true ? entry.members : [];
      this.sets.push({ from: op, set: { op, members, halted: entry?.count === countAfterHalt } });
    }
  }
}
