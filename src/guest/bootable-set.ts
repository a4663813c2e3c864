/**
 * The bootable set: the members whose disks may boot the VM in place of the disks that served last. They are
 * the members that the log's last entry for the in-sync set names, if its primary has marked that entry as
 * bootable.
 *
 * No output is released that a member of the committed set does not cover, and an entry is proposed only when
 * all of its members cover all released output. So the last entry is valid whether or not it was committed
 * when its primary died.
 *
 * A `vm-boot` log entry empties the set, unless it promises that no output of the new guest is released
 * before the next entry for the in-sync set.
 */
import type { NodeId } from '../consensus/types.js';
import { entryKinds } from '../ports/data-plane.js';
import type { Op } from '../wire/viewstamp.js';
import { countAfterHalt, decodeInSync } from './in-sync.js';

/**
 * The offset of the byte in a `vm-boot` log entry that is 1 if the entry keeps the set of bootable members.
 */
export const keepsBootableAt = 2;

export interface LoggedEntry {
  readonly kind: number;
  readonly op: Op;
  readonly payload: Uint8Array;
}

export interface BootableSet {
  /** The op of the log entry that recorded this set as the in-sync set. */
  readonly op: Op;
  /** The bootable members. If there are none, only the disks that served last may boot. */
  readonly members: readonly NodeId[];
  /** The VM had halted, and has not booted since. */
  readonly halted: boolean;
}

const nobody: BootableSet = { op: 0, members: [], halted: false };

export class BootableSets {
  /**
   * The sets of bootable members, in log order. There is more than one set only while entries from before
   * this replica's start may still be truncated.
   */
  private sets: { readonly from: Op; readonly set: BootableSet }[] = [];
  private commitOp: Op = 0;

  /** `recovered`: the log's last entry for the in-sync set and its last `vm-boot` entry, at startup. */
  constructor(recovered: readonly LoggedEntry[]) {
    for (const entry of recovered) this.add(entry);
  }

  /**
   * The newest set of bootable members. It is authoritative only on a primary that has committed the first
   * entry of its view.
   */
  get current(): BootableSet {
    return this.sets.at(-1)?.set ?? nobody;
  }

  /** The first op that the log must retain, because it names the bootable members; 0: none is needed. */
  get neededOp(): Op {
    return this.sets.find(({ set }) => set.members.length > 0)?.set.op ?? 0;
  }

  /** Records the commit op. Entries up to it are never truncated. */
  committed(op: Op): void {
    this.commitOp = Math.max(this.commitOp, op);
  }

  /**
   * Called when this replica starts to follow a primary. Its log is truncated after `agreeOp` or, if
   * `restarted`, is emptied and restarts there.
   */
  follows(agreeOp: Op, restarted: boolean): void {
    this.sets = restarted ? [] : this.sets.filter(({ from }) => from <= Math.max(agreeOp, this.commitOp));
  }

  /** Called for each committed entry, in the order of the log. */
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
