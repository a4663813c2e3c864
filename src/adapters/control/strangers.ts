/**
 * Inbound connections that have not authenticated yet, and the limits on their number, their time and their rate.
 *
 * A TLS handshake costs the event loop a key exchange before the peer proves anything, and a fabric stream wakes the reactor.
 * So each takes from a budget, unless its first bytes show that it is a member's. That evidence exempts one connection from the
 * limits, and authenticates nothing.
 */
import type { Socket } from 'node:net';

import { bounds } from '../../lib/bounds.js';
import { Budget } from '../../lib/budget.js';

export interface StrangersPorts {
  isMemberAddress(address: string): boolean;
  /** A connection has ended that neither authenticated nor was refused for a reason. */
  unfinished(): void;
}

/** The lowest is evicted first. */
const ranks = { unknown: 0, memberAddress: 1, evidence: 2 } as const;

interface Stranger {
  readonly socket: Socket;
  readonly address: string;
  rank: number;
  /** It is counted as refused, not as unfinished. */
  refused: boolean;
}

export class Strangers {
  private readonly ports: StrangersPorts;
  /** By peerName, oldest first. */
  private readonly waiting = new Map<string, Stranger>();
  /** Least recently used first. */
  private readonly byAddress = new Map<string, Budget>();
  /** Shared by all addresses that are not a member's. */
  private readonly shared = new Budget(bounds.handshakesOfStrangers);
  /** Oldest first. An eavesdropper could repeat it. */
  private readonly usedEvidence = new Set<string>();

  constructor(ports: StrangersPorts) {
    this.ports = ports;
  }

  get size(): number {
    return this.waiting.size;
  }

  /** The connection is closed unless it is removed in time. */
  add(socket: Socket): void {
    if (this.waiting.size >= bounds.bootstrapConnectionsMax) this.evict();
    const [name, address = ''] = [peerName(socket), socket.remoteAddress];
    const rank = this.ports.isMemberAddress(address) ? ranks.memberAddress : ranks.unknown;
    const stranger = { socket, address, rank, refused: false };
    // Connections that were reset before this call all have one name.
    this.close(name);
    this.waiting.set(name, stranger);
    const expire = (): void => {
      if (this.waiting.get(name) === stranger) this.close(name);
    };
    const deadline = setTimeout(expire, bounds.bootstrapHandshakeMs);
    socket.once('close', () => {
      clearTimeout(deadline);
      expire();
    });
  }

  /** false: it is over the limit, and has been closed. `evidence`: what only a member can know, or null. */
  mayHandshake(socket: Socket, evidence: string | null): boolean {
    const name = peerName(socket);
    const stranger = this.waiting.get(name);
    if (stranger === undefined) return false;
    if (evidence !== null && !this.usedEvidence.has(evidence)) {
      this.usedEvidence.add(evidence);
      trim(this.usedEvidence, bounds.handshakeEvidenceKept);
      stranger.rank = ranks.evidence;
      return true;
    }
    if (this.charge(stranger)) return true;
    this.close(name);
    return false;
  }

  /** It has authenticated, or was passed to the fabric. */
  remove(socket: Socket): void {
    this.waiting.delete(peerName(socket));
  }

  markRefused(socket: Socket): void {
    const stranger = this.waiting.get(peerName(socket));
    if (stranger !== undefined) stranger.refused = true;
  }

  /** A member's evidence is unknown while the secret changes, so strangers elsewhere must not use up its budget. */
  private charge({ address, rank }: Stranger): boolean {
    const isShared = rank === ranks.unknown;
    if (isShared && this.shared.waitMs > 0) return false;
    const own = this.budgetOf(address);
    if (own.waitMs > 0) return false;
    own.spend(1);
    if (isShared) this.shared.spend(1);
    return true;
  }

  private budgetOf(address: string): Budget {
    const budget = this.byAddress.get(address) ?? new Budget(bounds.handshakesOfAddress);
    this.byAddress.delete(address);
    this.byAddress.set(address, budget);
    trim(this.byAddress, bounds.handshakeAddressesKept);
    return budget;
  }

  private evict(): void {
    const [name] = [...this.waiting].reduce((lowest, one) => (one[1].rank < lowest[1].rank ? one : lowest));
    this.close(name);
  }

  private close(name: string): void {
    const stranger = this.waiting.get(name);
    if (stranger === undefined) return;
    this.waiting.delete(name);
    stranger.socket.destroy();
    if (!stranger.refused) this.ports.unfinished();
  }
}

/** The same for a connection and for the TLS on it. */
function peerName(socket: Socket): string {
  return `${socket.remoteAddress}:${socket.remotePort} ${socket.localAddress}`;
}

/** Removes the oldest key if there are more than `most`. */
function trim(table: Set<string> | Map<string, unknown>, most: number): void {
  const [oldest] = table.keys();
  if (table.size > most && oldest !== undefined) table.delete(oldest);
}
