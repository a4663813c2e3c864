/** The options of the bootstrap, and what it reports. */
import type { Socket } from 'node:net';

import type { ShapeOffer } from '../../guest/shape.js';
import type { CpuReport } from '../../lib/cpu.js';
import type { ErrorCode } from '../../lib/errors.js';
import type { Range } from '../../lib/formats.js';
import type { Path } from '../../paths/pairs.js';
import type { ShownGuest } from '../../ports/guest.js';
import type { Membership } from '../../wire/membership.js';
import type { Terms } from './hello.js';

export interface BootstrapMember {
  readonly index: number;
  readonly name: string;
  readonly address: string;
  readonly fallbacks?: readonly string[] | undefined;
  readonly port: number;
  readonly isWitness?: boolean;
  /** Incremented when another host replaces the member. Lower incarnations are refused. */
  readonly incarnation: number;
}

/** What carries the connection to one peer. */
export interface Route {
  /** null: the preferred addresses, with the source left to routing. */
  readonly path: Path | null;
  readonly fabric: string;
  /** The peer's, for that fabric. */
  readonly descriptor: Uint8Array;
}

/** Queue pairs and memory of its own, for one test with one peer. Each step rejects if it fails, or once it is closed. */
export interface RdmaTest {
  descriptor(): Promise<string>;
  connect(connection: number, descriptor: string): Promise<void>;
  /** Writes to the peer, and reads that back. */
  write(): Promise<void>;
  close(): void;
}

export interface RdmaOptions {
  /** This member has a port whose link is up. */
  isUp(): boolean;
  isBusy(peer: number): boolean;
  tcpDescriptor(): Uint8Array;
  /** It closes by itself after `rdmaRetestMs`. */
  test(peer: number): RdmaTest;
}

export interface BootstrapOptions {
  readonly cluster: string;
  /** Shared by all members. Any host that has it may join. */
  readonly secret: Uint8Array;
  /** While the secret is being replaced. */
  readonly alsoAccepted?: readonly Uint8Array[];
  readonly self: BootstrapMember;
  readonly members: readonly BootstrapMember[];
  readonly fabric: string;
  /** With `verbs`, which falls back to `tcp`. */
  readonly rdma?: RdmaOptions;
  /** A resync with the peer runs, which a move to a better path would abort. */
  isBusy?(peer: number): boolean;
  /** The peer answers on another path than the one in use, and is about to be connected over that. */
  onRerouting?(peer: number): void;
  /** The settings that must be equal on all members, besides the membership and the fabric. */
  readonly terms: () => Terms;
  /** Exchanged in the hellos. No member is refused for its CPU. */
  readonly cpus?: { readonly own: CpuReport | null; met(peer: number, cpu: CpuReport | null): void };
  /** Lets a member that is refused for the VM's shape learn the present one. */
  readonly shapes?: { offer(): ShapeOffer | null; offered(offer: ShapeOffer): void };
  /**
   * Members connect only if their membership versions are equal. `own`: null until the first change. `met`:
   * reports a peer's membership, which may be newer; adopting it calls `setMembers`. `excluded`: hosts that a
   * recovery has excluded.
   */
  readonly membership?: {
    own(): Membership | null;
    met(theirs: Membership): Promise<void>;
    excluded(): readonly Pick<BootstrapMember, 'address' | 'port'>[];
  };
  /** Where a member answered last; null: never. It is dialled there too. */
  readonly lastMet?: {
    get(member: BootstrapMember): Pick<BootstrapMember, 'address' | 'port'> | null;
    set(member: BootstrapMember): void;
  };
  /** The protocol versions that this member supports. */
  readonly versions: () => Range;
  /**
   * How peers reach this replica's memory. It is read for each hello, since it may change with each
   * connection.
   */
  readonly descriptor: () => Uint8Array;
  /** Resolves once it is durable that earlier incarnations of this member are refused. */
  remember(member: BootstrapMember): Promise<void>;
  /** A connection for the `tcp` fabric, of which `head` has been read. `fd` is closed when this returns. */
  takeStream?(fd: number, head: Uint8Array): void;
  /** A connection for snapshots (snapshot-link.ts), of which `head` has been read. It is closed when this returns. */
  takeSnapshotLink?(socket: Socket, head: Buffer): void;
  /** A message that the peer has passed to `send`. */
  onUrgent?(peer: number, message: Uint8Array): void;
  /** The peer's host shows its guest, because its daemon does not reach this member. */
  onGuestShown?(peer: number, guest: ShownGuest): void;
  /** A new fabric connection must replace any existing one. */
  onPeerUp(peer: number, connection: Uint8Array, descriptor: Uint8Array, route: Route): void;
  /** The peer has reconnected, and both sides still have the same fabric connection. */
  onPeerBack(peer: number): void;
  /** The control connection has closed. The fabric connection may still work. */
  onPeerDown(peer: number): void;
  /** Another host has replaced the peer. Nothing may be accepted from the old one any more. */
  onPeerReplaced(peer: number): void;
  /** A refusal to show to the operator. The bootstrap limits their rate. */
  onRefused(code: RefusalCode, text: string): void;
  /** Called for every refusal of a member, which proves that the member is alive. */
  onMemberRefused?(member: number, code: RefusalCode, text: string): void;
}

export type RefusalCode = Extract<
  ErrorCode,
  | 'PEER_REFUSED'
  | 'SECRET_WRONG'
  | 'VERSION_MISMATCH'
  | 'SETTINGS_DIFFER'
  | 'MEMBER_REPLACED'
  | 'MEMBER_REMOVED'
>;

/** Why a member's last connection was refused. A refused member is alive, and must not count as dead. */
export interface Refusal {
  readonly code: RefusalCode;
  readonly text: string;
  /** performance.now() */
  readonly at: number;
}

/** Connections refused since the start, by reason. */
export interface Refusals {
  /** The TLS handshake failed: no secret, another one, or no TLS at all. */
  readonly secret: number;
  readonly version: number;
  readonly other: number;
  /** Closed before their hello: by the peer, by a timeout, by the rate limit, or to make room for newer ones. */
  readonly unfinished: number;
}

export const noRefusals: Refusals = { secret: 0, version: 0, other: 0, unfinished: 0 };
