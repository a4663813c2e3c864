/**
 * The in-sync set: the members whose guests have all state that clients have seen. The set is replicated
 * state. Log entries change it, and each is committed before any output relies on it. A member outside the
 * set does not serve, unless an operator chooses it.
 *
 * Between a boot and the first such entry no output has been released, so every guest counts as in sync.
 */
import type { NodeId } from '../consensus/types.js';
import type { GuestReport } from '../wire/engine-mail.js';
import type { Op, View } from '../wire/viewstamp.js';

/**
 * The payload of an in-sync entry: a log entry that records the in-sync set. `members` is encoded as a bit
 * mask. `count` is a sequence number by which the proposer recognises its own entries, or one of the special
 * values below.
 */
export interface InSyncEntry {
  readonly members: readonly NodeId[];
  readonly count: number;
  /**
   * Each member's disks hold every flushed write that is acknowledged to a client while this set is in effect
   * (bootable-set.ts).
   */
  readonly bootable?: true;
}

const entryBytes = 8;
/** The flag `bootable` is encoded in `count`. */
const bootableBit = 2 ** 30;

export function encodeInSync({ members, count, bootable }: InSyncEntry): Uint8Array {
  const bytes = new DataView(new ArrayBuffer(entryBytes));
  bytes.setUint32(0, maskOf(members), true);
  bytes.setUint32(4, bootable === true ? count + bootableBit : count, true);
  return new Uint8Array(bytes.buffer);
}

export function decodeInSync(payload: Uint8Array): InSyncEntry | null {
  if (payload.length !== entryBytes) return null;
  const bytes = new DataView(payload.buffer, payload.byteOffset, payload.byteLength);
  const [members, count] = [membersOf(bytes.getUint32(0, true)), bytes.getUint32(4, true)];
  if (count < bootableBit || count === countOnOperatorChoice) return { members, count };
  return { members, count: count - bootableBit, bootable: true };
}

export function maskOf(members: Iterable<NodeId>): number {
  return [...members].reduce((mask, node) => (mask | (1 << node)) >>> 0, 0);
}

export function hasMember(mask: number, node: NodeId): boolean {
  return ((mask >>> node) & 1) === 1;
}

function membersOf(mask: number): NodeId[] {
  return Array.from({ length: 32 }, (_unused, node) => node).filter((node) => (mask >>> node) & 1);
}

/** The `count` of a log entry with which an operator chooses the guest that serves. */
export const countOnOperatorChoice = 2 ** 32 - 1;

/** The `count` of the log entry that follows the final disk resync after the guest has shut down. */
export const countAfterHalt = 0;

/**
 * The `count` of a log entry that lets the primary resume a guest adopted from its previous daemon. That
 * guest has missed input which the others have executed, so they all become stale. The entry repeats the
 * bootable members, whose disks stay valid until output is released without them.
 */
export const countOnAdoption = bootableBit - 1;

/**
 * The `count` of a log entry that changes no set, and only records that its primary is about to serve. With
 * `immediate` output no other entry shows that a guest left by an earlier daemon is stale (adoption.ts).
 */
export const countOnClaim = bootableBit - 2;

export type SetMembership = 'in' | 'out' | 'unknown';

export class InSyncSet {
  /**
   * The last committed in-sync set; null: no output has been released since the VM booted, or the set is not
   * known.
   */
  current: (InSyncEntry & { readonly view: View }) | null = null;
  readonly synchronised: boolean;
  /**
   * Whether `current` is known: this replica has read the log from its beginning, has read an entry for the
   * in-sync set or a `vm-boot` entry since its start, or has learnt the set from a peer.
   */
  private known: boolean;
  private startOp: Op;

  /**
   * `synchronised`: output waits for an in-sync set. Otherwise every member counts as in the set. `startOp`:
   * the last op in this replica's log when the daemon started.
   */
  constructor(synchronised: boolean, startOp: Op) {
    this.synchronised = synchronised;
    this.startOp = startOp;
    this.known = startOp === 0;
  }

  membership(member: NodeId): SetMembership {
    if (!this.synchronised) return 'in';
    if (!this.known) return 'unknown';
    return this.current === null || this.current.members.includes(member) ? 'in' : 'out';
  }

  /** Whether an operator has chosen this member's guest to continue as the VM, whatever state it lacks. */
  isChosen(member: NodeId): boolean {
    return this.current?.count === countOnOperatorChoice && this.current.members.includes(member);
  }

  /** Applies a committed log entry that records the in-sync set. */
  onEntry(view: View, payload: Uint8Array): void {
    const entry = decodeInSync(payload);
    if (entry === null) return;
    this.current = { ...entry, view };
    this.known = true;
  }

  /** Whether the log entry only repeats the in-sync set, as happens several times a second under load. */
  isRenewedBy(view: View, payload: Uint8Array): boolean {
    const { current } = this;
    return current?.view === view && maskOf(current.members) === maskOf(decodeInSync(payload)?.members ?? []);
  }

  /** Called when the VM boots, which clears the in-sync set. */
  booted(): void {
    this.current = null;
    this.known = true;
  }

  /**
   * Called when the log restarts after `op`. This replica has not read the earlier entries, so it has to
   * learn the in-sync set from its peers.
   */
  logRestarted(op: Op): void {
    this.startOp = op;
    this.current = null;
    this.known = false;
  }

  /** The in-sync set as a bit mask, for peers that have restarted since it was logged; -1: unknown. */
  get reportedMask(): number {
    return !this.known ? -1 : this.current === null ? 0 : maskOf(this.current.members);
  }

  /**
   * Learns the in-sync set from a peer's report, if it is not known here. The peer must have read at least as
   * far as this replica's log reached at its start.
   */
  onReport({ inSync, asOf }: GuestReport): void {
    if (this.known || inSync < 0 || asOf < this.startOp) return;
    this.known = true;
    if (inSync > 0) this.current = { members: membersOf(inSync), count: 0, view: 0 };
  }
}
