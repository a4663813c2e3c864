/**
 * The bootstrap: the control connection through which two replicas connect their fabrics.
 *
 * Each pair of members has one TLS-PSK connection, keyed by the cluster secret and dialled by the higher
 * index. Both send a hello with their identity, fabric descriptor, settings and a nonce. The two nonces
 * identify the incarnation of the connection on both sides. Replication then uses the fabric.
 *
 * The control connection stays open as the side channel for heartbeats and votes. Its loss is also the
 * earliest hint that the peer has failed, but only the fabric decides that. If both members still have the
 * same fabric connection when they reconnect, they keep it.
 *
 * routes.ts chooses the path to dial, and the fabric on it. A pair changes its path by reconnecting on the
 * new one.
 *
 * A member is admitted only if all settings that safety rests on are equal. Both sides compare them, and
 * report a difference.
 */
import { createHash, randomBytes } from 'node:crypto';
import type { Socket } from 'node:net';
import { createServer, type Server as TlsServer, type TLSSocket } from 'node:tls';

import { bounds } from '../../lib/bounds.js';
import { messageOf } from '../../lib/errors.js';
import { rangeText } from '../../lib/formats.js';
import { addressesOf, type Path } from '../../paths/pairs.js';
import { mailTags } from '../../wire/engine-mail.js';
import { compareVersions, firstVersion } from '../../wire/membership.js';
import {
  type BootstrapMember,
  type BootstrapOptions,
  noRefusals,
  type Refusal,
  type RefusalCode,
  type Refusals,
} from './bootstrap-types.js';
import { framed, FrameReader } from './frames.js';
import {
  connectionBytes,
  encodeHello,
  firstDifference,
  type ForeignHello,
  type Hello,
  nonceBytes,
  parseHello,
  type Terms,
} from './hello.js';
import { connectionIn, MemberPort } from './member-port.js';
import { Routes } from './routes.js';
import { isSnapshotLink } from './snapshot-link.js';
import { Strangers } from './strangers.js';
import {
  bootstrapIdentity,
  type Destination,
  dialTls,
  isTlsError,
  memberTagIn,
  probeSuffix,
  tlsOptions,
} from './tls.js';

export { bootstrapIdentity, noRefusals };
export type { BootstrapMember, BootstrapOptions, Refusal, RefusalCode, Refusals };

interface Redial {
  timer: NodeJS.Timeout | null;
  /** Of the last dial. */
  socket: TLSSocket | null;
  delayMs: number;
  /** performance.now() at the hello of the current or last connection; null: none since the last dial. */
  metAt: number | null;
  /** Dials since the last hello. */
  tries: number;
}

const noConnection = new Uint8Array();
/** For an id that no member has. */
const nowhere = { incarnation: 0, address: '0.0.0.0', port: 0 } as const;

export class Bootstrap {
  readonly refused: { -readonly [Key in keyof Refusals]: number } = { ...noRefusals };
  /** By member: the refusal of its last connection, if any. */
  readonly refusals = new Map<number, Refusal>();
  readonly routes: Routes;
  private readonly options: BootstrapOptions;
  private readonly links = new Map<number, TLSSocket>();
  private readonly redials = new Map<number, Redial>();
  private readonly tls: TlsServer;
  private readonly port: MemberPort;
  private readonly open = new Set<Socket>();
  /** By member: the newest protocol version that it supports. */
  private readonly speaks = new Map<number, number>();
  private readonly strangers = new Strangers({
    isMemberAddress: (address) => this.isMemberAddress(address),
    unfinished: () => this.refused.unfinished++,
  });
  /** By index; as the configuration has them, or newer. */
  private readonly members: Map<number, BootstrapMember>;
  /** The first is the one to dial with. */
  secrets: readonly Uint8Array[];
  /** By member: the last fabric connection, unless it has been reset since. */
  private readonly standing = new Map<number, Uint8Array>();
  private visits: NodeJS.Timeout | undefined;
  private closed = false;
  private nextWarningAt = 0;

  private constructor(options: BootstrapOptions) {
    this.options = options;
    this.members = new Map(options.members.map((member) => [member.index, member]));
    this.secrets = [options.secret, ...(options.alsoAccepted ?? [])];
    const probes = new WeakSet<TLSSocket>();
    this.tls = createServer({
      ...tlsOptions,
      handshakeTimeout: bounds.bootstrapHandshakeMs,
      pskCallback: (socket, identity) => {
        if (identity.endsWith(probeSuffix)) probes.add(socket);
        const name = probes.has(socket) ? identity.slice(0, -probeSuffix.length) : identity;
        const secret = this.secrets.find((one) => bootstrapIdentity(options.cluster, one) === name);
        return secret === undefined ? null : Buffer.from(secret);
      },
    });
    this.port = new MemberPort(options.self.port, {
      accepted: (socket) => {
        this.track(socket);
        this.strangers.add(socket);
      },
      forTls: (socket, head) => {
        const tag = memberTagIn(head, this.secrets);
        if (!this.strangers.mayHandshake(socket, tag)) return;
        // Only a member may make this host start a process.
        if (tag === null || !isSnapshotLink(head)) return void this.tls.emit('connection', socket);
        this.strangers.remove(socket);
        options.takeSnapshotLink?.(socket, head);
        socket.destroy();
      },
      forFabric: (socket, fd, head) => {
        if (!this.strangers.mayHandshake(socket, this.fabricEvidence(head))) return;
        this.strangers.remove(socket);
        options.takeStream?.(fd, head);
      },
    });
    this.routes = new Routes(options, {
      portOf: (member, tries) => this.placeOf(member, tries).port,
      dialProbe: (destination) => this.openTls(destination, probeSuffix),
      isConnected: (peer) => this.links.has(peer),
      redial: (peer, failed) => this.move(peer, failed),
      send: (peer, message) => this.send(peer, message),
    });
    this.tls.on('secureConnection', (socket) => {
      if (!probes.has(socket)) return this.greet(socket, null, null);
      this.strangers.remove(socket);
      this.routes.responder.take(socket);
    });
    this.tls.on('tlsClientError', (error, socket) => {
      // A peer that merely disconnected is counted when its connection closes.
      if (!isTlsError(error)) return;
      this.strangers.markRefused(socket);
      this.refuse('SECRET_WRONG', `${messageOf(error)} (from ${socket.remoteAddress ?? 'nowhere'})`);
    });
  }

  /** Listens, and dials the members with lower indices. Errors: START_FAILED (address in use or not ours). */
  static async start(options: BootstrapOptions): Promise<Bootstrap> {
    const bootstrap = new Bootstrap(options);
    try {
      await bootstrap.port.listen(addressesOf(options.self));
    } catch (error) {
      await bootstrap.close();
      throw error;
    }
    bootstrap.dialNew();
    bootstrap.visits = setInterval(() => bootstrap.visitExcluded(), bounds.bootstrapRedialMaxMs);
    return bootstrap;
  }

  /** Connections without a valid hello so far. At most bounds.bootstrapConnectionsMax. */
  get strangersNow(): number {
    return this.strangers.size;
  }

  /** By the side channel. The message is dropped if the peer is not connected, or does not read it. */
  send(peer: number, message: Uint8Array): void {
    const link = this.links.get(peer);
    if (link?.writableLength === 0) link.write(framed(message));
  }

  /** The secret that this member dials with. */
  get secret(): Uint8Array {
    return this.secrets[0]!;
  }

  /** For connections from now on. */
  setSecrets(secret: Uint8Array, alsoAccepted: readonly Uint8Array[]): void {
    this.secrets = [secret, ...alsoAccepted];
  }

  /** This member's own fallbacks have changed. Errors: START_FAILED. */
  listenOn(fallbacks: readonly string[]): Promise<void> {
    return this.port.listen([this.options.self.address, ...fallbacks]);
  }

  /** Discards the fabric connection to a peer. The pair reconnects and creates a new one. */
  reset(peer: number): void {
    this.standing.delete(peer);
    this.links.get(peer)?.destroy();
  }

  /** Another host has replaced a member, and the old one is refused from now on. The caller has stored that. */
  replace(member: BootstrapMember): void {
    const before = this.members.get(member.index);
    if (before === undefined || member.incarnation <= before.incarnation) return;
    this.members.set(member.index, member);
    this.standing.delete(member.index);
    const link = this.links.get(member.index);
    this.links.delete(member.index);
    link?.destroy();
    this.options.onPeerReplaced(member.index);
    this.routes.setMembers([...this.members.values()]);
  }

  /** The membership or an address has changed. The caller has stored it, and the replacements that come with it. */
  setMembers(members: readonly BootstrapMember[]): void {
    for (const { index, name } of [...this.members.values()]) {
      if (members.some((member) => member.index === index && member.name === name)) continue;
      const link = this.links.get(index);
      for (const table of [this.members, this.links, this.standing, this.speaks, this.refusals])
        table.delete(index);
      link?.destroy();
    }
    for (const member of members) {
      const { incarnation = member.incarnation } = this.members.get(member.index) ?? {};
      if (incarnation === member.incarnation) this.members.set(member.index, member);
      else if (member.index !== this.options.self.index) this.replace(member);
    }
    this.dialNew();
  }

  async close(): Promise<void> {
    if (this.closed) return;
    this.closed = true;
    clearInterval(this.visits);
    for (const { timer } of this.redials.values()) if (timer !== null) clearTimeout(timer);
    this.routes.close();
    for (const socket of this.open) socket.destroy();
    await this.port.close();
  }

  private isMemberAddress(address: string): boolean {
    return [...this.members.values()].some((member) => addressesOf(member).includes(address));
  }

  /** The number of a fabric connection is derived from both hellos, so only its two members know it before it is used. */
  private fabricEvidence(head: Uint8Array): string | null {
    const connection = connectionIn(head);
    const isStanding = [...this.standing.values()].some((one) => sameBytes(one, connection));
    return isStanding ? Buffer.from(connection).toString('hex') : null;
  }

  private track(socket: Socket): void {
    this.open.add(socket);
    socket.once('close', () => this.open.delete(socket));
    socket.on('error', () => socket.destroy());
  }

  private dialNew(): void {
    if (!this.closed) this.routes.setMembers([...this.members.values()]);
    for (const index of this.members.keys())
      if (index < this.options.self.index && !this.redials.has(index)) this.dial(index);
  }

  /** Redials for as long as a member has this index. Another host may replace it meanwhile. */
  private dial(index: number): void {
    const member = this.members.get(index);
    if (member === undefined) this.redials.delete(index);
    if (this.closed || member === undefined) return;
    const state = this.redialOf(index);
    const chosen = this.routes.pathTo(index);
    const isPreferred = chosen?.isFallback !== true;
    const place = this.placeOf(member, state.tries++);
    const path = chosen !== null && isPreferred ? { ...chosen, to: place.address } : chosen;
    const socket = this.connect(place, index, path);
    state.socket = socket;
    socket.once('secureConnect', () => {
      // A fallback path shows the member's port, and nothing of its preferred address.
      const { address } = isPreferred ? place : this.placeOf(member, 1);
      this.options.lastMet?.set({ ...place, address });
    });
    socket.once('error', (error: Error) => {
      // An unreachable peer is not reported, but a TLS alert from it is.
      if (!isTlsError(error)) return;
      this.noteRefusal(member.index, 'SECRET_WRONG', messageOf(error));
      this.refuse('SECRET_WRONG', `${messageOf(error)} (from ${member.name} at ${member.address})`);
    });
    socket.once('close', () => {
      if (state.socket !== socket) return;
      if (state.metAt === null) this.routes.notReached(index);
      const link = this.links.get(index);
      // A move has failed, and the earlier connection stays in use. Its own listener redials.
      if (link !== undefined && link !== socket) state.socket = link;
      else this.redial(member);
    });
  }

  /** A member whose address or port is being changed listens at the old one until it restarts, so both are tried. */
  private placeOf(member: BootstrapMember, tries: number): BootstrapMember {
    return { ...member, ...(tries % 2 === 1 && this.options.lastMet?.get(member)) };
  }

  private move(index: number, failed: boolean): void {
    const state = this.redialOf(index);
    const link = this.links.get(index);
    if (state.timer !== null) clearTimeout(state.timer);
    if (state.socket !== link) state.socket?.destroy();
    if (failed) link?.destroy();
    Object.assign(state, { socket: null, metAt: null, tries: 0, delayMs: bounds.bootstrapRedialMinMs });
    this.dial(index);
  }

  /** A host that was excluded dials only lower indices, and stops when it reads a hello of the recovered cluster. */
  private visitExcluded(): void {
    for (const place of this.options.membership?.excluded() ?? []) this.connect(place, null, null);
  }

  private openTls(destination: Destination, suffix = ''): TLSSocket {
    const { secret } = this;
    const socket = dialTls(destination, secret, bootstrapIdentity(this.options.cluster, secret) + suffix);
    this.track(socket);
    return socket;
  }

  private connect(
    { address, port }: Pick<BootstrapMember, 'address' | 'port'>,
    expected: number | null,
    path: Path | null,
  ): TLSSocket {
    const socket = this.openTls({ from: path?.from ?? null, to: path?.to ?? address, port });
    socket.setTimeout(bounds.bootstrapHandshakeMs, () => socket.destroy());
    socket.once('secureConnect', () => {
      socket.setTimeout(0);
      this.greet(socket, expected, path);
    });
    return socket;
  }

  /** Redials soon after a stable connection, and backs off if connections break at once. */
  private redial(member: BootstrapMember): void {
    const state = this.redialOf(member.index);
    if (this.closed) return;
    this.routes.redialling(member.index);
    if (state.timer !== null) clearTimeout(state.timer);
    if (state.metAt !== null && performance.now() - state.metAt >= bounds.bootstrapSettledMs)
      state.delayMs = bounds.bootstrapRedialMinMs;
    state.metAt = null;
    state.timer = setTimeout(() => this.dial(member.index), state.delayMs);
    state.delayMs = Math.min(state.delayMs * 2, bounds.bootstrapRedialMaxMs);
  }

  private redialOf(member: number): Redial {
    const known = this.redials.get(member);
    if (known !== undefined) return known;
    const made: Redial = {
      timer: null,
      socket: null,
      delayMs: bounds.bootstrapRedialMinMs,
      metAt: null,
      tries: 0,
    };
    this.redials.set(member, made);
    return made;
  }

  /**
   * Sends the hello and waits for the peer's. `expected`: the index that was dialled; null: an inbound
   * connection.
   */
  private greet(socket: TLSSocket, expected: number | null, path: Path | null): void {
    socket.setNoDelay(true);
    socket.setKeepAlive(true, bounds.bootstrapKeepAliveMs);
    const said = this.hello(path);
    socket.write(framed(encodeHello(said, this.options.versions())));
    const deadline = setTimeout(() => socket.destroy(), bounds.bootstrapHandshakeMs);
    socket.once('close', () => clearTimeout(deadline));
    const reader = new FrameReader();
    const onData = (chunk: Buffer): void => {
      reader.add(chunk);
      if (reader.excess !== null)
        return this.drop(socket, expected, 'PEER_REFUSED', `a hello of ${reader.excess} bytes`);
      const hello = reader.next();
      if (hello === null) return;
      clearTimeout(deadline);
      socket.off('data', onData);
      this.welcome(socket, expected, said, hello);
      const [member] = [...this.links].find(([, link]) => link === socket) ?? [];
      if (member === undefined) return;
      socket.on('data', (more: Buffer) => this.hear(socket, member, reader, more));
      if (!reader.isEmpty) this.hear(socket, member, reader, Buffer.alloc(0));
    };
    socket.on('data', onData);
  }

  private hear(socket: TLSSocket, peer: number, reader: FrameReader, chunk: Buffer): void {
    if (this.links.get(peer) !== socket) return;
    reader.add(chunk);
    while (reader.excess === null) {
      const message = reader.next();
      if (message === null) return;
      if (message[0] === mailTags.rdmaTest) this.routes.rdma?.onMessage(peer, message);
      else this.options.onUrgent?.(peer, message);
    }
    this.drop(socket, peer, 'PEER_REFUSED', 'data behind the hello');
  }

  private get terms(): Terms {
    const { fabric, terms } = this.options;
    const members = [...this.members.values()].sort((a, b) => a.index - b.index);
    return { fabric, nodes: members.map(({ name }) => name).join(' '), ...terms() };
  }

  private hello(path: Path | null): Hello {
    const { self, cluster, fabric, descriptor } = this.options;
    const indices = [...Array(Math.max(...this.members.keys()) + 1).keys()];
    return {
      cluster,
      node: self.index,
      name: self.name,
      fabric,
      nonce: randomBytes(nonceBytes),
      incarnation: self.incarnation,
      descriptor: descriptor(),
      terms: this.terms,
      cpu: this.options.cpus?.own ?? null,
      shape: this.options.shapes?.offer() ?? null,
      membership: this.options.membership?.own() ?? null,
      route: this.routes.offer(path),
      places: indices.map((index) => {
        const { incarnation, address, port } = this.members.get(index) ?? nowhere;
        return { incarnation, address, port };
      }),
      standing: indices.map((index) => this.standing.get(index) ?? noConnection),
    };
  }

  /** The newest protocol version that a member supports; null: not reported yet. */
  versionOf(member: number): number | null {
    return this.speaks.get(member) ?? null;
  }

  private welcome(socket: TLSSocket, expected: number | null, said: Hello, body: Buffer): void {
    const hello = parseHello(body, this.options.versions());
    if (hello === null) return this.drop(socket, expected, 'PEER_REFUSED', 'a malformed hello');
    if ('versions' in hello) return this.dropForeign(socket, expected, hello);
    const { self, cluster } = this.options;
    if (hello.cluster !== cluster) {
      const text = `node ${hello.node} of cluster ${hello.cluster}`;
      return this.drop(socket, expected, 'PEER_REFUSED', text);
    }
    const versions = [said.membership, this.options.membership?.own()].map((own) => own ?? firstVersion);
    if (versions.some((own) => compareVersions(own, hello.membership ?? firstVersion) !== 0))
      return void this.reconcile(socket, expected, hello);
    // The dialled member must be the one that answers. An inbound peer must have a higher index.
    const right = expected === null ? hello.node > self.index : hello.node === expected;
    const difference = firstDifference(this.terms, hello.terms);
    if (difference !== null) {
      if (hello.shape) this.options.shapes?.offered(hello.shape);
      const { field, ours, theirs } = difference;
      const text = `${field} is ${ours} on ${self.name} and ${theirs} on ${hello.name}`;
      return this.drop(socket, right ? hello.node : expected, 'SETTINGS_DIFFER', text);
    }
    const member = this.members.get(hello.node);
    if (member === undefined || hello.node === self.index || !right)
      return this.drop(socket, expected, 'PEER_REFUSED', `node ${hello.node}, which is not expected here`);
    const replaced = this.whoWasReplaced(member, hello);
    if (replaced !== null) return this.drop(socket, hello.node, 'MEMBER_REPLACED', replaced);
    const kept = said.standing[hello.node] ?? noConnection;
    // The fabric connection was lost while the hellos crossed. The peer cannot know, so both start over.
    if (kept.length > 0 && !sameBytes(kept, this.standing.get(hello.node))) return void socket.destroy();
    const replacements = this.replacementsIn(hello);
    if (replacements.length > 0) return void this.learn(socket, hello.node, replacements);
    this.letIn(socket, hello, expected !== null);
    this.speaks.set(hello.node, hello.speaks);
    this.options.cpus?.met(hello.node, hello.cpu ?? null);
    const route = this.routes.agree(said, hello);
    const stands = kept.length > 0 && sameBytes(kept, hello.standing[self.index]);
    const suits = this.routes.isInUse(hello.node, route);
    this.routes.met(route, said, hello);
    if (stands && suits) return this.options.onPeerBack(hello.node);
    const connection = nameOf(said, hello);
    this.standing.set(hello.node, connection);
    this.options.onPeerUp(hello.node, connection, route.descriptor, route);
  }

  /** The member that lags adopts the other's membership, and they reconnect. A removed member cannot. */
  private async reconcile(socket: TLSSocket, expected: number | null, hello: Hello): Promise<void> {
    const { membership, self } = this.options;
    const theirs = hello.membership ?? null;
    if (theirs !== null) await membership?.met(theirs);
    const order = compareVersions(theirs ?? firstVersion, membership?.own() ?? firstVersion);
    const known = this.members.get(hello.node);
    const isMember = known?.name === hello.name && known.incarnation <= hello.incarnation;
    if (order > 0)
      this.drop(
        socket,
        expected,
        'MEMBER_REMOVED',
        `${self.name} cannot join the membership of ${hello.name}`,
      );
    else if (order < 0 && !isMember) this.drop(socket, null, 'MEMBER_REMOVED', `${hello.name} was removed`);
    else hangUp(socket);
  }

  /** Explains which of the two hosts has been replaced; null: neither. */
  private whoWasReplaced(member: BootstrapMember, hello: Hello): string | null {
    const { self } = this.options;
    const text = (name: string, before: number, now: number): string =>
      `the host that is incarnation ${before} of ${name} was replaced by incarnation ${now}`;
    if (hello.incarnation < member.incarnation)
      return text(member.name, hello.incarnation, member.incarnation);
    const known = hello.places[self.index]?.incarnation ?? 0;
    return self.incarnation < known ? text(self.name, self.incarnation, known) : null;
  }

  private replacementsIn({ places }: Hello): BootstrapMember[] {
    return [...this.members.values()]
      .filter(
        ({ index, incarnation }) =>
          index !== this.options.self.index && (places[index]?.incarnation ?? 0) > incarnation,
      )
      .map((member) => ({ ...member, ...places[member.index], fallbacks: [] }));
  }

  /** Adopts the replacements that the peer knows of. The two reconnect once those are stored. */
  private async learn(
    socket: TLSSocket,
    peer: number,
    replacements: readonly BootstrapMember[],
  ): Promise<void> {
    for (const member of replacements) {
      try {
        await this.options.remember(member);
      } catch (error) {
        const text = `what it knows of members cannot be remembered: ${messageOf(error)}`;
        return this.drop(socket, peer, 'PEER_REFUSED', text);
      }
      if (!this.closed) this.replace(member);
    }
    hangUp(socket);
  }

  private letIn(socket: TLSSocket, hello: Hello, dialled: boolean): void {
    this.strangers.remove(socket);
    this.refusals.delete(hello.node);
    if (dialled) Object.assign(this.redialOf(hello.node), { metAt: performance.now(), tries: 0 });
    const before = this.links.get(hello.node);
    this.links.set(hello.node, socket);
    before?.destroy();
    socket.once('close', () => {
      if (this.links.get(hello.node) !== socket) return;
      this.links.delete(hello.node);
      if (!this.closed) this.options.onPeerDown(hello.node);
    });
  }

  private dropForeign(socket: TLSSocket, expected: number | null, { versions, node }: ForeignHello): void {
    const { self } = this.options;
    const member = expected ?? (node !== null && node > self.index ? node : null);
    const name = member === null ? undefined : this.members.get(member)?.name;
    const text = `${name ?? 'the peer'} speaks ${rangeText(versions)}, ${self.name} ${rangeText(this.options.versions())}`;
    this.drop(socket, member, 'VERSION_MISMATCH', text);
  }

  /** `member`: the refused member; null: unknown. */
  private drop(socket: TLSSocket, member: number | null, code: RefusalCode, text: string): void {
    this.strangers.markRefused(socket);
    if (member !== null) this.noteRefusal(member, code, text);
    this.refuse(code, `${text} (from ${socket.remoteAddress ?? 'nowhere'})`);
    hangUp(socket);
  }

  private noteRefusal(member: number, code: RefusalCode, text: string): void {
    if (!this.members.has(member)) return;
    this.refusals.set(member, { code, text, at: performance.now() });
    this.options.onMemberRefused?.(member, code, text);
  }

  private refuse(code: RefusalCode, text: string): void {
    const counter = code === 'SECRET_WRONG' ? 'secret' : code === 'VERSION_MISMATCH' ? 'version' : 'other';
    this.refused[counter]++;
    const now = performance.now();
    if (now < this.nextWarningAt) return;
    this.nextWarningAt = now + bounds.bootstrapWarningEveryMs;
    this.options.onRefused(code, text);
  }
}

/** Closes gracefully. The peer detects the refusal itself, from our hello, which may still be unsent. */
function hangUp(socket: TLSSocket): void {
  socket.removeAllListeners('data');
  socket.resume();
  const deadline = setTimeout(() => socket.destroy(), bounds.bootstrapHandshakeMs);
  socket.once('close', () => clearTimeout(deadline));
  socket.destroySoon();
}

/** Derives the fabric connection's id from both hellos. It is equal on both sides, and never repeats. */
function nameOf(one: Hello, other: Hello): Uint8Array {
  const [low, high] = one.node < other.node ? [one, other] : [other, one];
  const digest = createHash('sha256').update(low.nonce).update(high.nonce).digest();
  return Uint8Array.from(digest.subarray(0, connectionBytes));
}

function sameBytes(a: Uint8Array, b: Uint8Array | undefined): boolean {
  return b !== undefined && Buffer.compare(a, b) === 0;
}
