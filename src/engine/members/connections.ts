/**
 * The connections of the fabric to the other members: when one is made, when one that works goes on, and when one is given up.
 *
 * The fabric decides who lives. The end of the bootstrap's connection is a hint: the peer is in doubt, and the fabric is watched for
 * signs of its life. Whoever shows none counts as gone, but its connection stays as it is: a peer that speaks again goes on where
 * it was. A connection is given up only when it broke, when nothing gets through, or when another one is to be made.
 */
import type { Event, NodeId } from '../../consensus/types.js';
import type { DataPlane, PlaneEvent, PlaneProgress } from '../../ports/data-plane.js';
import type { Peers, PeerTrouble } from './peers.js';
import type { EnginePorts } from '../types.js';

/** Reports that a peer owes before its silence means something. */
const missedReports = 3;

export interface ConnectionsOptions {
  /** What was on its way when a doubt began has come after a lease. */
  readonly core: { readonly leaseMs: number };
  readonly reportIntervalMs: number;
  readonly mailSilenceMs: number;
  readonly ackSilenceMs: number;
}

export interface ConnectionsPorts extends Pick<EnginePorts, 'clock' | 'reconnect' | 'log'> {
  readonly plane: Pick<DataPlane, 'connect' | 'disconnect'>;
  step(event: Event): void;
  /** The peer may have ended. */
  suspect(peer: NodeId, now: number): void;
  /** The peer's guest counts for nothing until it is told of again. */
  withoutGuest(peer: NodeId): void;
}

export class Connections {
  private readonly options: ConnectionsOptions;
  private readonly peers: Peers;
  private readonly ports: ConnectionsPorts;

  constructor(options: ConnectionsOptions, peers: Peers, ports: ConnectionsPorts) {
    this.options = options;
    this.peers = peers;
    this.ports = ports;
  }

  /** A new one, to what may be another process than before. */
  make(peer: NodeId, connection: Uint8Array, descriptor: Uint8Array): void {
    if (this.peers.connected.has(peer)) this.lose(peer, 'FABRIC_DOWN', 'a new connection takes its place');
    const now = this.ports.clock.now();
    this.peers.up(peer, now);
    this.ports.plane.connect(peer, connection, descriptor);
    this.ports.step({ type: 'peer-up', now, node: peer });
  }

  /** The bootstrap has lost the peer. */
  doubt(peer: NodeId): void {
    const now = this.ports.clock.now();
    if (!this.peers.doubt(peer, now)) return;
    this.ports.suspect(peer, now);
    this.ports.step({ type: 'peer-doubt', now, node: peer, doubted: true });
  }

  /** The bootstrap has met the peer again, and both have the same connection still. */
  trust(peer: NodeId): void {
    if (!this.peers.trust(peer)) return;
    this.ports.step({ type: 'peer-doubt', now: this.ports.clock.now(), node: peer, doubted: false });
  }

  /** It is gone already. */
  lose(peer: NodeId, code: PeerTrouble['code'], detail: string): void {
    const now = this.ports.clock.now();
    this.peers.down(peer, { code, detail, at: now });
    this.ports.suspect(peer, now);
    this.ports.step({ type: 'peer-down', now, node: peer });
    this.ports.withoutGuest(peer);
  }

  drop(peer: NodeId, code: PeerTrouble['code'], why: string): void {
    this.ports.log('warn', `${code}: connection dropped`, { peer, why });
    this.ports.plane.disconnect(peer);
    this.lose(peer, code, why);
  }

  /** One over which what is wanted comes no more is made anew. */
  renew(peer: NodeId, code: PeerTrouble['code'], why: string): void {
    this.drop(peer, code, why);
    this.ports.reconnect(peer, why, code === 'FABRIC_DOWN');
  }

  /** The data plane has lost the connection, or cannot feed the peer over it any more. */
  onBroken(event: Extract<PlaneEvent, { type: 'stream-broken' | 'feed-lost' }>): void {
    const { peer, code, why } = event;
    if (event.type === 'stream-broken') {
      this.ports.log('warn', `${code}: connection dropped`, { peer, why });
      this.lose(peer, code, why);
      return this.ports.reconnect(peer, why, code === 'FABRIC_DOWN' || code === 'FABRIC_CONNECT');
    }
    this.ports.log('error', `${code}: the peer cannot be fed any more`, { peer, why });
    const now = this.ports.clock.now();
    const released = code === 'WAL_RELEASED';
    this.ports.step({ type: 'feed-lost', now, view: event.view, node: peer, released });
    // On a new connection its log begins anew, further on.
    this.renew(peer, code, why);
  }

  tick(now: number, progress: PlaneProgress): void {
    const { mailSilenceMs, ackSilenceMs, core, reportIntervalMs } = this.options;
    for (const peer of this.peers.silent(now, mailSilenceMs, progress, ackSilenceMs)) {
      const why = `the peer is up, but no message or entry got through for over ${mailSilenceMs} ms`;
      this.renew(peer, 'FABRIC_DOWN', why);
    }
    for (const [peer, lives] of this.peers.settleDoubts(
      now,
      core.leaseMs,
      missedReports * reportIntervalMs,
    )) {
      this.ports.step({ type: 'peer-doubt', now, node: peer, doubted: !lives });
      if (lives)
        this.ports.log('info', 'the peer is up: the fabric continues without the bootstrap connection', {
          peer,
        });
      else this.silent(peer, now);
    }
  }

  private silent(peer: NodeId, now: number): void {
    const detail = 'the bootstrap connection closed, and the fabric is silent';
    this.peers.silence(peer, { code: 'FABRIC_DOWN', detail, at: now });
    this.ports.withoutGuest(peer);
    // If it speaks again, it goes on where it was; but if they meet again first, they begin anew.
    this.ports.reconnect(peer, detail, false);
  }
}
