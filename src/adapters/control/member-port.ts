/**
 * A member's one TCP port, on each of its addresses. The first bytes of a connection determine whether it is
 * for the bootstrap or for the `tcp` fabric.
 */
import { createServer, type Server, type Socket } from 'node:net';

import { bounds } from '../../lib/bounds.js';
import { errnoOf, FalconError, messageOf } from '../../lib/errors.js';
import { withPort } from '../../paths/pairs.js';

/** kTcpHelloMagic of native/fabric/tcp_wire.h. No TLS record begins like it. */
const fabricMagic = Buffer.from('FLONHL01');

/** TcpHello::connection of the same file. It is shorter if `head` is. */
export function connectionIn(head: Uint8Array): Uint8Array {
  return head.subarray(16, 24);
}

export interface PortUsers {
  /** Every connection, before it has sent anything. */
  accepted(socket: Socket): void;
  /** The socket is paused, and `head` is still to be read from it. */
  forTls(socket: Socket, head: Buffer): void;
  /** `head` has been read from `fd`. The socket is closed when this returns. */
  forFabric(socket: Socket, fd: number, head: Uint8Array): void;
}

export class MemberPort {
  private readonly port: number;
  private readonly users: PortUsers;
  /** By address; null: the host lacks it now. */
  private readonly servers = new Map<string, Server | null>();
  private retry: NodeJS.Timeout | undefined;

  constructor(port: number, users: PortUsers) {
    this.port = port;
    this.users = users;
  }

  /**
   * On these addresses, and no others. One that the host lacks is tried again and again, since its NIC may return.
   * Errors: START_FAILED if another program has the port, or the host has none of them.
   */
  async listen(addresses: readonly string[]): Promise<void> {
    for (const [address, server] of this.servers) {
      if (addresses.includes(address)) continue;
      server?.close();
      this.servers.delete(address);
    }
    for (const address of addresses) if (!this.servers.has(address)) this.servers.set(address, null);
    const failures = await this.listenOnMissing();
    const fatal = failures.find(({ cause }) => errnoOf(cause) === 'EADDRINUSE');
    if (fatal !== undefined || failures.length === addresses.length) throw fatal ?? failures[0]!;
  }

  /** Resolves when the connections that it has accepted have ended too. */
  async close(): Promise<void> {
    clearTimeout(this.retry);
    const servers = [...this.servers.values()].filter((server) => server !== null);
    this.servers.clear();
    await Promise.all(servers.map((server) => new Promise((resolve) => server.close(resolve))));
  }

  private async listenOnMissing(): Promise<FalconError[]> {
    const missing = [...this.servers].filter(([, server]) => server === null);
    const outcomes = await Promise.all(missing.map(([address]) => this.listenOn(address)));
    clearTimeout(this.retry);
    if ([...this.servers.values()].includes(null))
      this.retry = setTimeout(() => void this.listenOnMissing(), bounds.pathProbeMs);
    return outcomes.filter((outcome) => outcome !== null);
  }

  private listenOn(address: string): Promise<FalconError | null> {
    const server = createServer((socket) => {
      this.users.accepted(socket);
      socket.once('data', (head: Buffer) => route(socket, head, this.users));
    });
    this.servers.set(address, server);
    return new Promise((resolve) => {
      server.on('error', (cause) => {
        if (!server.listening && this.servers.get(address) === server) this.servers.set(address, null);
        const text = `listen on ${withPort(address, this.port)}: ${messageOf(cause)}`;
        resolve(new FalconError('START_FAILED', text, { cause }));
      });
      server.listen({ host: address, port: this.port }, () => resolve(null));
    });
  }
}

function route(socket: Socket, head: Buffer, users: PortUsers): void {
  socket.pause();
  const compared = Math.min(head.length, fabricMagic.length);
  if (head.compare(fabricMagic, 0, compared, 0, compared) !== 0) {
    socket.unshift(head);
    return users.forTls(socket, head);
  }
  // Node.js has no public way to a socket's descriptor.
  const { fd } = (socket as unknown as { readonly _handle: { readonly fd: number } })._handle;
  users.forFabric(socket, fd, head);
  socket.destroy();
}
