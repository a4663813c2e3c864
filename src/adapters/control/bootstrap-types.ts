/** What the bootstrap is given, and what it reports. */
import type { ShapeOffer } from '../../guest/shape.js';
import type { CpuReport } from '../../lib/cpu.js';
import type { ErrorCode } from '../../lib/errors.js';
import type { Range } from '../../lib/formats.js';
import type { Path } from '../../paths/pairs.js';
import type { Membership } from '../../wire/membership.js';
import type { Terms } from './hello.js';

export interface BootstrapMember {
  readonly index: number;
  readonly name: string;
  readonly address: string;
  readonly fallbacks?: readonly string[] | undefined;
  readonly port: number;
  readonly isWitness?: boolean;
  /** Grows when another host takes the member's place: an earlier one is refused. */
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
  /** Shared by all members; who has it may join. */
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
  /** What else must be the same on all members; who they are and the fabric always must. */
  readonly terms: () => Terms;
  /** Exchanged in the hellos. No member is refused for its CPU. */
  readonly cpus?: { readonly own: CpuReport | null; met(peer: number, cpu: CpuReport | null): void };
  /** Lets a member that is refused for the VM's shape learn the present one. */
  readonly shapes?: { offer(): ShapeOffer | null; offered(offer: ShapeOffer): void };
  /**
   * Members are let in only if they have the same version of it. `own`: null until the first change. `met`: a peer has
   * this one, which may be newer; adopting it calls `setMembers`. `excluded`: hosts that a recovery has left out.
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
  /** The versions of the protocol in which this member can go on. */
  readonly versions: () => Range;
  /** How peers reach this replica's memory, asked for whenever a peer is met: it may change with each connection. */
  readonly descriptor: () => Uint8Array;
  /** Resolves when it is on disk that an earlier incarnation of this member is let in no more. */
  remember(member: BootstrapMember): Promise<void>;
  /** A connection for the `tcp` fabric, of which `head` has been read. `fd` is closed when this returns. */
  takeStream?(fd: number, head: Uint8Array): void;
  /** What the peer has given to `send`. */
  onUrgent?(peer: number, message: Uint8Array): void;
  /** A new connection is to be made, whatever was there before. */
  onPeerUp(peer: number, connection: Uint8Array, descriptor: Uint8Array, route: Route): void;
  /** The peer is met again, and both sides have the same connection of the fabric still. */
  onPeerBack(peer: number): void;
  /** The bootstrap's connection has ended, which says nothing of the fabric's. */
  onPeerDown(peer: number): void;
  /** Another host has taken the peer's place: the one before must not be listened to any more. */
  onPeerReplaced(peer: number): void;
  /** Something that an operator should see; rate-limited by the bootstrap. */
  onRefused(code: RefusalCode, text: string): void;
  /** The same of a member, each time: it lives. */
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

/** Why a member was not let in when it was there last. It lives: a refused member is not a dead one. */
export interface Refusal {
  readonly code: RefusalCode;
  readonly text: string;
  /** performance.now() */
  readonly at: number;
}

/** Connections refused since the start, by why. */
export interface Refusals {
  /** The TLS handshake failed: no secret, another one, or no TLS at all. */
  readonly secret: number;
  readonly version: number;
  readonly other: number;
  /** Left before they had said a hello: by themselves, out of time, over the rate limit, or to make room for newer ones. */
  readonly unfinished: number;
}

export const noRefusals: Refusals = { secret: 0, version: 0, other: 0, unfinished: 0 };
