/** A member's one TCP port. The first bytes of a connection tell whether it is for the bootstrap or for the `tcp` fabric. */
import { createServer } from 'node:net';
import type { Server, Socket } from 'node:net';

import { FalconError, messageOf } from '../../lib/errors.js';

/** kTcpHelloMagic of native/fabric/tcp_wire.h. No TLS record begins like it. */
const fabricMagic = Buffer.from('FLONHL01');

export interface PortUsers {
  /** Every connection, before it has sent anything. */
  accepted(socket: Socket): void;
  /** The socket is paused, and nothing of it has been consumed. */
  forTls(socket: Socket): void;
  /** `head` has been read from `fd`. The socket is closed when this returns. */
  forFabric(socket: Socket, fd: number, head: Uint8Array): void;
}

/** Errors: START_FAILED (address in use or not ours). */
export function listenAsMember(address: string, port: number, users: PortUsers): Promise<Server> {
  const server = createServer((socket) => {
    users.accepted(socket);
    socket.once('data', (head: Buffer) => route(socket, head, users));
  });
  return new Promise((resolve, reject) => {
    server.on('error', (cause) => {
      reject(new FalconError('START_FAILED', `listen on ${address}:${port}: ${messageOf(cause)}`, { cause }));
    });
    server.listen({ host: address, port }, () => resolve(server));
  });
}

function route(socket: Socket, head: Buffer, users: PortUsers): void {
  socket.pause();
  const compared = Math.min(head.length, fabricMagic.length);
  if (head.compare(fabricMagic, 0, compared, 0, compared) !== 0) {
    socket.unshift(head);
    return users.forTls(socket);
  }
  // Node.js has no public way to a socket's descriptor.
  const { fd } = (socket as unknown as { readonly _handle: { readonly fd: number } })._handle;
  users.forFabric(socket, fd, head);
  socket.destroy();
}
