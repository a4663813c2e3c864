/**
 * A VM's display, for noVNC. A browser asks for a WebSocket, on which it cannot set a header, so the token comes as a
 * subprotocol. Cockpit carries plain streams, so there the page asks for an upgrade to VNC itself.
 */
import { type IncomingMessage, STATUS_CODES } from 'node:http';
import { type Duplex, pipeline } from 'node:stream';

import { createWebSocketStream, WebSocketServer } from 'ws';

import { bounds } from '../lib/bounds.js';
import { asFalconError, FalconError } from '../lib/errors.js';
import { requireOwnOrigin, requireToken } from './guards.js';
import { apiPrefix, type Backend, type VmBackend, vmOf } from './route.js';

const protocol = 'rfb';
const displayPath = new RegExp(`^${apiPrefix}/vms/([\\w-]+)/display$`);
/** Of the reason with which a WebSocket is closed. */
const reasonMaxBytes = 123;
const closedByError = 1011;

export class DisplayServer {
  private readonly sockets = new WebSocketServer({
    noServer: true,
    maxPayload: bounds.uiBodyMaxBytes,
    handleProtocols: (offered) => offered.has(protocol) && protocol,
  });
  private readonly streams = new Set<Duplex>();
  private readonly backend: Backend;
  private readonly token: string;

  constructor(backend: Backend, token: string) {
    this.backend = backend;
    this.token = token;
  }

  /** `statusOf`: the HTTP status of a refusal. */
  upgrade(
    request: IncomingMessage,
    socket: Duplex,
    head: Buffer,
    statusOf: (error: FalconError) => number,
  ): void {
    socket.on('error', () => socket.destroy());
    try {
      const vm = this.admit(request);
      if (request.headers.upgrade === protocol) return this.stream(vm, socket, head, statusOf);
      this.sockets.handleUpgrade(request, socket, head, (viewer) => {
        const stream = createWebSocketStream(viewer).on('error', () => viewer.terminate());
        vm.openDisplay(!this.backend.writable).then(
          (display) => pipeline(stream, display, stream, () => viewer.terminate()),
          (error: unknown) => viewer.close(closedByError, reasonOf(asFalconError(error))),
        );
      });
    } catch (error) {
      const status = statusOf(asFalconError(error));
      refuse(socket, status, STATUS_CODES[status] ?? '');
    }
  }

  close(): void {
    for (const viewer of this.sockets.clients) viewer.terminate();
    for (const socket of this.streams) socket.destroy();
  }

  private stream(
    vm: VmBackend,
    socket: Duplex,
    head: Buffer,
    statusOf: (error: FalconError) => number,
  ): void {
    this.streams.add(socket.once('close', () => this.streams.delete(socket)));
    socket.unshift(head);
    vm.openDisplay(!this.backend.writable).then(
      (display) => {
        socket.write(
          `HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: ${protocol}\r\n\r\n`,
        );
        pipeline(socket, display, socket, () => socket.destroy());
      },
      (error: unknown) => refuse(socket, statusOf(asFalconError(error)), reasonOf(asFalconError(error))),
    );
  }

  /** Errors: ORIGIN_REFUSED, TOKEN_WRONG, RESOURCE_UNKNOWN. */
  private admit({ headers, url = '' }: IncomingMessage): VmBackend {
    requireOwnOrigin(headers);
    const offered = /(?:^|[ ,])token\.([\w-]+)/.exec(headers['sec-websocket-protocol'] ?? '')?.[1];
    requireToken(
      offered === undefined ? headers : { ...headers, authorization: `Bearer ${offered}` },
      this.token,
    );
    const id = displayPath.exec(url)?.[1];
    if (id === undefined) throw new FalconError('RESOURCE_UNKNOWN', 'only a display is a WebSocket');
    return vmOf(this.backend, id);
  }
}

function refuse(socket: Duplex, status: number, reason: string): void {
  socket.end(`HTTP/1.1 ${status} ${reason}\r\nConnection: close\r\n\r\n`, () => socket.destroy());
}

function reasonOf({ code, message }: FalconError): string {
  return `${code}: ${message}`.replaceAll(/[^ -~]/g, '?').slice(0, reasonMaxBytes);
}
