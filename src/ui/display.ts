/** A VM's display over a WebSocket, for noVNC. A browser cannot set a header on one, so the token comes as a subprotocol. */
import { STATUS_CODES } from 'node:http';
import type { IncomingMessage } from 'node:http';
import { pipeline } from 'node:stream';
import type { Duplex } from 'node:stream';

import { createWebSocketStream, WebSocketServer } from 'ws';

import { bounds } from '../lib/bounds.js';
import { asFalconError, FalconError } from '../lib/errors.js';
import { requireOwnOrigin, requireToken } from './guards.js';
import { apiPrefix, vmOf } from './route.js';
import type { Backend } from './route.js';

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
      this.sockets.handleUpgrade(request, socket, head, (viewer) => {
        const stream = createWebSocketStream(viewer).on('error', () => viewer.terminate());
        vm.openDisplay(!this.backend.writable).then(
          (display) => pipeline(stream, display, stream, () => viewer.terminate()),
          (error: unknown) => viewer.close(closedByError, reasonOf(asFalconError(error))),
        );
      });
    } catch (error) {
      const status = statusOf(asFalconError(error));
      socket.end(`HTTP/1.1 ${status} ${STATUS_CODES[status]}\r\nConnection: close\r\n\r\n`, () =>
        socket.destroy(),
      );
    }
  }

  close(): void {
    for (const viewer of this.sockets.clients) viewer.terminate();
  }

  /** Errors: ORIGIN_REFUSED, TOKEN_WRONG, RESOURCE_UNKNOWN. */
  private admit({ headers, url = '' }: IncomingMessage): ReturnType<typeof vmOf> {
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

function reasonOf({ code, message }: FalconError): string {
  return `${code}: ${message}`.replaceAll(/[^ -~]/g, '?').slice(0, reasonMaxBytes);
}
