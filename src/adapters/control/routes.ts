/** The path and the fabric that this member uses to each other one. Safety does not depend on either. */
import type { TLSSocket } from 'node:tls';

import { isSamePath, type Path, pathsBetween, type PathStatus, reversed } from '../../paths/pairs.js';
import type { BootstrapMember, BootstrapOptions, Route } from './bootstrap-types.js';
import type { Hello, RouteOffer } from './hello.js';
import { PathProber } from './path-prober.js';
import { PathResponder } from './path-responder.js';
import { RdmaRecovery } from './rdma-recovery.js';
import type { Destination } from './tls.js';

export interface RoutesPorts {
  dialProbe(destination: Destination): TLSSocket;
  /** The port to try after so many attempts. */
  portOf(member: BootstrapMember, tries: number): number;
  isConnected(peer: number): boolean;
  /** The peer is to be dialled now. Its present connection stays until that succeeds, unless it has `failed`. */
  redial(peer: number, failed: boolean): void;
  send(peer: number, message: Uint8Array): void;
}

export class Routes {
  readonly responder: PathResponder;
  /** null: the fabric is not `verbs`. */
  readonly rdma: RdmaRecovery | null;
  private readonly options: BootstrapOptions;
  private readonly ports: RoutesPorts;
  private readonly pairs = new Map<number, { readonly member: BootstrapMember; readonly paths: Path[] }>();
  /** For the members that this one dials, and to which it has several paths. */
  private readonly probers = new Map<number, PathProber>();
  private readonly inUse = new Map<number, Route>();
  private readonly hasUsedRdma = new Set<number>();

  constructor(options: BootstrapOptions, ports: RoutesPorts) {
    this.options = options;
    this.ports = ports;
    this.responder = new PathResponder({
      rerouting: (peer) => options.onRerouting?.(peer),
      guestShown: ({ node, name, incarnation, mark }) => {
        const member = this.pairs.get(node)?.member;
        if (member?.name === name && member.incarnation === incarnation)
          options.onGuestShown?.(node, { mark });
      },
    });
    const recovered = (peer: number): void => {
      if (this.inUse.get(peer)?.path?.isFallback !== true) ports.redial(peer, false);
    };
    this.rdma = options.rdma
      ? new RdmaRecovery(options.self.index, options.rdma, { ...ports, recovered })
      : null;
  }

  /** `members`: all, this one included. */
  setMembers(members: readonly BootstrapMember[]): void {
    const { self } = this.options;
    const own = { ...self, fallbacks: members.find(({ index }) => index === self.index)?.fallbacks };
    for (const peer of this.pairs.keys()) if (!members.some(({ index }) => index === peer)) this.remove(peer);
    for (const member of members) {
      const pair = { member, paths: pathsBetween(own, member) };
      if (
        member.index === self.index ||
        JSON.stringify(pair) === JSON.stringify(this.pairs.get(member.index))
      )
        continue;
      const route = this.inUse.get(member.index);
      this.remove(member.index);
      this.pairs.set(member.index, pair);
      if (member.index < self.index && pair.paths.length > 1) this.probe(member, pair.paths);
      if (route !== undefined) this.keep(member.index, route);
    }
  }

  /** null: the pair has only its preferred addresses, and routing chooses the source. */
  pathTo(peer: number): Path | null {
    const path = this.pairs.get(peer)?.paths[this.probers.get(peer)?.current ?? 0];
    return path !== undefined && (path.isFallback || this.probers.has(peer)) ? path : null;
  }

  /** For a hello. `path`: the one that was dialled. */
  offer(path: Path | null): RouteOffer {
    return { path, tcp: this.options.rdma?.tcpDescriptor() ?? null, noRdma: this.rdma?.refused ?? 0 };
  }

  /** Both members compute the same route from the two hellos. */
  agree(said: Hello, heard: Hello): Route {
    const path = said.route?.path ?? (heard.route?.path ? reversed(heard.route.path) : null);
    const { fabric } = this.options;
    const tcp = fabric === 'verbs' ? (heard.route?.tcp ?? null) : null;
    if (tcp === null || (path?.isFallback !== true && !refusesRdma(said, heard)))
      return { path, fabric, descriptor: heard.descriptor };
    return { path, fabric: 'tcp', descriptor: tcp };
  }

  /** Whether a connection of the fabric that was made before suits `route`. */
  isInUse(peer: number, route: Route): boolean {
    const before = this.inUse.get(peer);
    if (route.fabric === 'shm') return true;
    return before?.fabric === route.fabric && isSamePath(this.endsOf(peer, before), this.endsOf(peer, route));
  }

  /** The members have exchanged these hellos, and are connected over `route`. */
  met(route: Route, said: Hello, heard: Hello): void {
    const peer = heard.node;
    this.inUse.set(peer, route);
    this.probers.get(peer)?.met(Math.max(this.indexOf(peer, route), 0));
    if (route.fabric === 'verbs') this.hasUsedRdma.add(peer);
    this.rdma?.met(peer, route.fabric === 'tcp' && refusesRdma(said, heard));
  }

  /** A dial has ended without a hello. */
  notReached(peer: number): void {
    const route = this.inUse.get(peer);
    if (route === undefined || !this.ports.isConnected(peer)) return this.rdma?.forget(peer);
    this.probers.get(peer)?.stay(Math.max(this.indexOf(peer, route), 0));
    if (route.fabric === 'tcp' && route.path?.isFallback !== true) this.rdma?.met(peer, true);
  }

  /** The members are not connected, and this one dials again. */
  redialling(peer: number): void {
    this.probers.get(peer)?.broke();
  }

  /** The fabric's connection has broken by itself. */
  broke(peer: number): void {
    if (this.inUse.get(peer)?.fabric === 'verbs' && this.ports.isConnected(peer)) this.rdma?.failed(peer);
  }

  /** The peer is silent on the fabric. */
  suspect(peer: number): void {
    if (peer > this.options.self.index) this.responder.suspect(peer);
    else this.probers.get(peer)?.suspect();
  }

  /** The preferred path first. `isUp`: the peer is reachable on the fabric. */
  statusOf(peer: number, isUp: boolean): PathStatus[] {
    const paths = this.pairs.get(peer)?.paths ?? [];
    const probed = this.probers.get(peer)?.states ?? this.responder.statesOf(peer);
    const fabric = this.options.fabric === 'shm' ? 'shm' : 'tcp';
    const rows = paths.map(({ from, to, isOptional }): PathStatus => {
      const unprobed = paths.length === 1 ? 'standby' : isOptional ? 'unused' : 'unknown';
      const found = probed.find((one) => isSamePath(one, { from, to }));
      return { from, to, fabric, state: found?.state ?? unprobed, roundTripMs: found?.roundTripMs ?? null };
    });
    if (this.rdma !== null && paths[0]?.isFallback === false) rows.unshift(this.rdmaStatus(peer, rows[0]!));
    const route = this.inUse.get(peer);
    return rows.map((row) => {
      if (!isUp) return row.state === 'unused' ? row : { ...row, state: 'down', roundTripMs: null };
      const isActive = route?.fabric === row.fabric && isSamePath(row, this.endsOf(peer, route));
      return isActive ? { ...row, state: 'active' } : row;
    });
  }

  close(): void {
    for (const peer of this.pairs.keys()) this.remove(peer);
    this.rdma?.close();
  }

  /** While it is not in use. `below`: the same addresses over `tcp`. */
  private rdmaStatus(peer: number, below: PathStatus): PathStatus {
    const isOptional =
      this.options.self.isWitness === true || this.pairs.get(peer)?.member.isWitness === true;
    const idle = isOptional && !this.hasUsedRdma.has(peer) ? 'unused' : 'down';
    return {
      ...below,
      fabric: 'verbs',
      state: this.rdma?.passes(peer) ? 'standby' : idle,
      roundTripMs: null,
    };
  }

  private endsOf(peer: number, { path }: Route): Pick<Path, 'from' | 'to'> {
    return path ?? { from: this.options.self.address, to: this.pairs.get(peer)?.member.address ?? '' };
  }

  /** -1: the pair has that path no more. */
  private indexOf(peer: number, route: Route): number {
    return this.pairs.get(peer)?.paths.findIndex((path) => isSamePath(path, this.endsOf(peer, route))) ?? -1;
  }

  /** The pair's paths have changed. A member whose preferred address changes keeps the old one until it restarts. */
  private keep(peer: number, route: Route): void {
    this.inUse.set(peer, route);
    const index = this.indexOf(peer, route);
    if (index >= 0) this.probers.get(peer)?.met(index);
    else if (route.path?.isFallback === true && peer < this.options.self.index) this.ports.redial(peer, true);
  }

  private probe(member: BootstrapMember, paths: readonly Path[]): void {
    const { options, ports } = this;
    const { index: peer } = member;
    const tries = paths.map(() => 0);
    const prober = new PathProber(paths, [options.self.index, peer], {
      dial: (path) => ports.dialProbe({ ...path, port: ports.portOf(member, tries[paths.indexOf(path)]!++) }),
      isConnected: () => ports.isConnected(peer),
      isBusy: () => options.isBusy?.(peer) ?? false,
      moved: (cause) => ports.redial(peer, cause === 'failed'),
      rerouting: () => options.onRerouting?.(peer),
    });
    this.probers.set(peer, prober);
  }

  private remove(peer: number): void {
    this.probers.get(peer)?.close();
    for (const table of [this.pairs, this.probers, this.inUse]) table.delete(peer);
  }
}

function refusesRdma(one: Hello, other: Hello): boolean {
  const refuses = (from: Hello, to: Hello): boolean => (((from.route?.noRdma ?? 0) >> to.node) & 1) === 1;
  return refuses(one, other) || refuses(other, one);
}
