/** Probes the paths to a member that this one dials, and carries out what src/paths/choice.ts decides. */
import type { TLSSocket } from 'node:tls';

import { tenths } from '../../lib/units.js';
import { PathChoice, type PathSteps } from '../../paths/choice.js';
import type { Path } from '../../paths/pairs.js';
import { isReply, type ProbedPath, readFromPath, sendOnPath } from './probe-messages.js';

export interface ProberPorts {
  dial(path: Path): TLSSocket;
  /** The members' control connection is up. */
  isConnected(): boolean;
  isBusy(): boolean;
  /** `current` has changed. */
  moved(cause: NonNullable<PathSteps['move']>['cause']): void;
  rerouting(): void;
}

export class PathProber {
  readonly paths: readonly Path[];
  /** The index of the path that is in use, or being dialled. */
  current = 0;
  private readonly self: number;
  private readonly ports: ProberPorts;
  private readonly choice: PathChoice;
  private readonly connections = new Map<number, { readonly socket: TLSSocket; isReady: boolean }>();
  private suspectedAt = -Infinity;
  private rerouting = false;
  private timer: NodeJS.Timeout | undefined;

  constructor(paths: readonly Path[], pair: readonly [self: number, peer: number], ports: ProberPorts) {
    this.paths = paths;
    this.self = pair[0];
    this.ports = ports;
    this.choice = new PathChoice(paths, pair);
    this.stepIn(0);
  }

  get states(): ProbedPath[] {
    const now = performance.now();
    return this.paths.map(({ from, to }, path) => {
      const { state, roundTripMs } = this.choice.stateOf(path, now);
      return { from, to, state, roundTripMs: roundTripMs === null ? null : tenths(roundTripMs) };
    });
  }

  /** The members are connected over this path. */
  met(path: number): void {
    this.current = path;
    this.suspectedAt = -Infinity;
    this.choice.met(performance.now());
    this.stepIn(0);
  }

  /** No connection was made over `current`, and the one over `inUse` stays in use. */
  stay(inUse: number): void {
    if (inUse === this.current) return;
    this.disconnect(this.current);
    this.choice.refused(this.current, performance.now());
    this.current = inUse;
  }

  /** The members' connection has ended, or was not made. */
  broke(): void {
    this.choice.broke(performance.now());
    this.stepIn(0);
  }

  suspect(): void {
    this.suspectedAt = performance.now();
    this.step();
  }

  close(): void {
    clearTimeout(this.timer);
    for (const path of this.paths.keys()) this.disconnect(path);
  }

  private stepIn(ms: number): void {
    clearTimeout(this.timer);
    this.timer = setTimeout(() => this.step(), Math.ceil(ms));
  }

  private step(): void {
    const { current, suspectedAt, ports } = this;
    const now = performance.now();
    const facts = { now, current, suspectedAt, connected: ports.isConnected(), busy: ports.isBusy() };
    const { close, probe, move, rerouting, restMs } = this.choice.step(facts);
    this.stepIn(restMs);
    this.rerouting = rerouting;
    if (rerouting) ports.rerouting();
    for (const path of close) this.disconnect(path);
    for (const path of probe) this.probe(path, now);
    if (move === null) return;
    this.current = move.to;
    ports.moved(move.cause);
  }

  private probe(path: number, sentAt: number): void {
    const connection = this.connections.get(path);
    if (connection === undefined) return this.connect(path);
    const { self: node, rerouting, states: paths } = this;
    if (connection.isReady) sendOnPath(connection.socket, { node, sentAt, rerouting, paths });
  }

  private connect(path: number): void {
    const connection = { socket: this.ports.dial(this.paths[path]!), isReady: false };
    const { socket } = connection;
    this.connections.set(path, connection);
    socket.once('secureConnect', () => {
      connection.isReady = true;
      this.probe(path, performance.now());
    });
    let hasAnswered = false;
    readFromPath(socket, isReply, (reply) => {
      if (reply === 'silent') return this.suspect();
      this.choice.answered(path, reply, performance.now());
      if (!hasAnswered) this.stepIn(0);
      hasAnswered = true;
    });
    socket.once('close', () => {
      if (this.connections.get(path) !== connection) return;
      this.connections.delete(path);
      this.choice.closed(path, performance.now());
    });
  }

  private disconnect(path: number): void {
    this.connections.get(path)?.socket.destroy();
    this.connections.delete(path);
  }
}
