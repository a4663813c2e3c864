/**
 * The in-sync set: the members whose guests have the state that clients have been told of. It is part of the replicated state:
 * entries of the log change it, each committed before any output relies on it. Whoever is not in it does not serve, unless
 * an operator says so.
 *
 * Until the first entry of a VM's life nothing has left, and every guest is as good as another.
 */
import type { NodeId } from '../consensus/types.js';
import type { GuestReport } from '../wire/engine-mail.js';
import type { Op, View } from '../wire/viewstamp.js';

/** What an entry carries: members as bits, and a number of the proposer's, by which it knows its own. */
export interface InSyncEntry {
  readonly members: readonly NodeId[];
  readonly count: number;
  /** The disks of each member hold every flushed write that is acknowledged while this is the set (bootable-set.ts). */
  readonly bootable?: true;
}

const entryBytes = 8;
/** In the count, which older members compare for equality only. */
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
  if (count < bootableBit || count === countOnWord) return { members, count };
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

/** An entry with this number was made by an operator's word. */
export const countOnWord = 2 ** 32 - 1;

/** An entry with this number follows the last sync of the disks, when no guest runs. */
export const countAfterHalt = 0;

/** An entry with this number lets the primary's adopted guest continue. That has missed input, so all others are stale. */
export const countOnAdoption = bootableBit - 1;

/** An entry with this number changes no set. It precedes output that would not wait for one (adoption.ts). */
export const countOnClaim = bootableBit - 2;

export type SetMembership = 'in' | 'out' | 'unknown';

export class InSyncSet {
  /** null: nothing has left since the VM was booted. */
  current: (InSyncEntry & { readonly view: View }) | null = null;
  readonly synchronised: boolean;
  /** What the log says is known: this replica has read it from the beginning, or an entry since. */
  private known: boolean;
  private startOp: Op;

  /** `synchronised`: there is such a set. Otherwise all are in it. `startOp`: the last entry of this replica's log at its start. */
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

  /** An operator has said that the VM goes on with this member's guest, whatever it lacks. */
  isChosen(member: NodeId): boolean {
    return this.current?.count === countOnWord && this.current.members.includes(member);
  }

  /** An entry has come through the log. */
  changes(view: View, payload: Uint8Array): void {
    const entry = decodeInSync(payload);
    if (entry === null) return;
    this.current = { ...entry, view };
    this.known = true;
  }

  /** The entry only renews the current set, as one does several times a second under load. */
  isRenewedBy(view: View, payload: Uint8Array): boolean {
    const { current } = this;
    return current?.view === view && maskOf(current.members) === maskOf(decodeInSync(payload)?.members ?? []);
  }

  /** A new life of the VM begins. */
  booted(): void {
    this.current = null;
    this.known = true;
  }

  /** The log goes on behind `op`, and this replica has not read what came before: others have to tell. */
  passedOver(op: Op): void {
    this.startOp = op;
    this.current = null;
    this.known = false;
  }

  /** For others who have restarted since the last entry: as GuestReport.inSync has it. */
  get told(): number {
    return !this.known ? -1 : this.current === null ? 0 : maskOf(this.current.members);
  }

  /** A member that has read all that this one's log held at its start says what the set is. */
  hears({ inSync, asOf }: GuestReport): void {
    if (this.known || inSync < 0 || asOf < this.startOp) return;
    this.known = true;
    if (inSync > 0) this.current = { members: membersOf(inSync), count: 0, view: 0 };
  }
}
