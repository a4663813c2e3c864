/** Answers the probes of the members that dial this one, and keeps what they have found. It also receives guest signals. */
import type { TLSSocket } from 'node:tls';

import { bounds } from '../../lib/bounds.js';
import { reversed } from '../../paths/pairs.js';
import { type GuestSignal, isGuestSignal } from './guest-signal.js';
import { isProbe, type Probe, type ProbedPath, readFromPath, sendOnPath } from './probe-messages.js';

export interface ResponderPorts {
  rerouting(peer: number): void;
  guestShown(signal: GuestSignal): void;
}

function isMessage(value: unknown): value is Probe | GuestSignal {
  return isProbe(value) || isGuestSignal(value);
}

export class PathResponder {
  private readonly ports: ResponderPorts;
  /** Each socket, with the member that probes over it; null: not identified yet. */
  private readonly sockets = new Map<TLSSocket, number | null>();
  private readonly newest = new Map<number, { readonly probe: Probe; readonly at: number }>();
  private readonly suspectedAt = new Map<number, number>();

  constructor(ports: ResponderPorts) {
    this.ports = ports;
  }

  take(socket: TLSSocket): void {
    if (this.sockets.size >= bounds.bootstrapConnectionsMax) return void socket.destroy();
    this.sockets.set(socket, null);
    socket.setNoDelay(true);
    socket.setTimeout(2 * bounds.pathDownMs, () => socket.destroy());
    socket.on('error', () => socket.destroy());
    socket.once('close', () => this.sockets.delete(socket));
    readFromPath(socket, isMessage, (message) => {
      if (isProbe(message)) return this.onProbe(socket, message);
      this.ports.guestShown(message);
      socket.destroy();
    });
  }

  /** Empty: no probe has come lately. */
  statesOf(peer: number): ProbedPath[] {
    const newest = this.newest.get(peer);
    const isRecent = newest !== undefined && performance.now() - newest.at < 2 * bounds.pathDownMs;
    return isRecent ? newest.probe.paths.map(reversed) : [];
  }

  /** The peer may still receive from this member, and not know that the other direction has failed. */
  suspect(peer: number): void {
    const now = performance.now();
    if (now - (this.suspectedAt.get(peer) ?? -Infinity) < bounds.pathSuspicionMs / 4) return;
    this.suspectedAt.set(peer, now);
    for (const [socket, node] of this.sockets) if (node === peer) sendOnPath(socket, 'silent');
  }

  private onProbe(socket: TLSSocket, probe: Probe): void {
    sendOnPath(socket, probe.sentAt);
    if (probe.node >= bounds.nodesMax) return;
    this.sockets.set(socket, probe.node);
    this.newest.set(probe.node, { probe, at: performance.now() });
    if (probe.rerouting) this.ports.rerouting(probe.node);
  }
}
