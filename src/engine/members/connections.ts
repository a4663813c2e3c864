/**
 * Manages the fabric connections to the other members: when one is made, kept or dropped.
 *
 * Only the fabric decides whether a peer is alive. The loss of the control connection is a hint: the peer
 * becomes suspected, and the fabric is watched for its activity. A suspected peer without activity counts as
 * down, but its fabric connection is kept, so it can continue where it left off. A connection is dropped only
 * when it breaks, when it is stuck, or when a new one replaces it.
 */
import type { Event, NodeId } from '../../consensus/types.js';
import type { DataPlane, PlaneEvent, PlaneProgress } from '../../ports/data-plane.js';
import type { Peers, PeerFailure } from './peers.js';
import type { EnginePorts } from '../types.js';

/** A suspected peer counts as down after it has been silent for this many report intervals. */
const missedReports = 3;

export interface ConnectionsOptions {
  /** Whatever was in flight when a peer became suspected has arrived within one lease. */
  readonly core: { readonly leaseMs: number };
  readonly reportIntervalMs: number;
  readonly mailSilenceMs: number;
  readonly ackSilenceMs: number;
}

export interface ConnectionsPorts extends Pick<EnginePorts, 'clock' | 'reconnect' | 'log'> {
  readonly plane: Pick<DataPlane, 'connect' | 'disconnect'>;
  step(event: Event): void;
  /** Called when the peer may have failed. */
  suspect(peer: NodeId, now: number): void;
  /** Disregards the peer's guest until the peer's next report. */
  forgetGuest(peer: NodeId): void;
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

  /** Makes a new connection. The peer may be a different process than before. */
  make(peer: NodeId, connection: Uint8Array, descriptor: Uint8Array): void {
    if (this.peers.connected.has(peer)) this.lose(peer, 'FABRIC_DOWN', 'a new connection takes its place');
    const now = this.ports.clock.now();
    this.peers.up(peer, now);
    this.ports.plane.connect(peer, connection, descriptor);
    this.ports.step({ type: 'peer-up', now, node: peer });
  }

  /** Marks the peer as suspected, because its control connection was lost. */
  suspect(peer: NodeId): void {
    const now = this.ports.clock.now();
    if (!this.peers.suspect(peer, now)) return;
    this.ports.suspect(peer, now);
    this.ports.step({ type: 'peer-doubt', now, node: peer, doubted: true });
  }

  /**
   * Stops suspecting the peer of failure: the control connection is back, and both sides still have the same
   * fabric connection.
   */
  clearSuspicion(peer: NodeId): void {
    if (!this.peers.clearSuspicion(peer)) return;
    this.ports.step({ type: 'peer-doubt', now: this.ports.clock.now(), node: peer, doubted: false });
  }

  /** Records the loss of a connection that the data plane has already closed, or is about to replace. */
  lose(peer: NodeId, code: PeerFailure['code'], detail: string): void {
    const now = this.ports.clock.now();
    this.peers.down(peer, { code, detail, at: now });
    this.ports.suspect(peer, now);
    this.ports.step({ type: 'peer-down', now, node: peer });
    this.ports.forgetGuest(peer);
  }

  drop(peer: NodeId, code: PeerFailure['code'], why: string): void {
    this.ports.log('warn', `${code}: connection dropped`, { peer, why });
    this.ports.plane.disconnect(peer);
    this.lose(peer, code, why);
  }

  /** Drops a connection that no longer carries what is needed, and requests a new one. */
  renew(peer: NodeId, code: PeerFailure['code'], why: string): void {
    this.drop(peer, code, why);
    this.ports.reconnect(peer, why, code === 'FABRIC_DOWN');
  }

  /** Handles a connection that the data plane has lost, or over which it can no longer replicate the log. */
  onBroken(event: Extract<PlaneEvent, { type: 'stream-broken' | 'feed-lost' }>): void {
    const { peer, code, why } = event;
    if (event.type === 'stream-broken') {
      this.ports.log('warn', `${code}: connection dropped`, { peer, why });
      this.lose(peer, code, why);
      return this.ports.reconnect(peer, why, code === 'FABRIC_DOWN' || code === 'FABRIC_CONNECT');
    }
    this.ports.log('error', `${code}: the log can no longer be replicated to the peer`, { peer, why });
    const now = this.ports.clock.now();
    const released = code === 'WAL_RELEASED';
    this.ports.step({ type: 'feed-lost', now, view: event.view, node: peer, released });
    // On a new connection, the peer's log restarts at a later op.
    this.renew(peer, code, why);
  }

  tick(now: number, progress: PlaneProgress): void {
    const { mailSilenceMs, ackSilenceMs, core, reportIntervalMs } = this.options;
    for (const peer of this.peers.findStuck(now, mailSilenceMs, progress, ackSilenceMs)) {
      const why = `the peer is up, but no message or entry got through for over ${mailSilenceMs} ms`;
      this.renew(peer, 'FABRIC_DOWN', why);
    }
    for (const [peer, isAlive] of this.peers.resolveSuspicions(
      now,
      core.leaseMs,
      missedReports * reportIntervalMs,
    )) {
      this.ports.step({ type: 'peer-doubt', now, node: peer, doubted: !isAlive });
      if (isAlive)
        this.ports.log(
          'info',
          'the suspected peer is alive: the fabric works without the control connection',
          {
            peer,
          },
        );
      else this.onSilent(peer, now);
    }
  }

  private onSilent(peer: NodeId, now: number): void {
    const detail = 'the bootstrap connection closed, and the fabric is silent';
    this.peers.silence(peer, { code: 'FABRIC_DOWN', detail, at: now });
    this.ports.forgetGuest(peer);
    // If the peer resumes on the fabric, the old connection continues. If the control connection is restored
    // first, both sides make a new one.
    this.ports.reconnect(peer, detail, false);
  }
}
