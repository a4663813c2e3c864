/** HTTPS requests to one Redfish service. Each is bounded in time and size, and no link or redirect takes the credentials to another origin. */
import type { IncomingHttpHeaders } from 'node:http';
import { request } from 'node:https';
import type { TLSSocket } from 'node:tls';

import { isRecord } from '../api/schema.js';
import { bounds } from '../lib/bounds.js';
import { TransientError, UnconfirmedError } from './bmc-retry.js';

export type Resource = Readonly<Record<string, unknown>>;

export interface RedfishResponse {
  readonly status: number;
  readonly headers: IncomingHttpHeaders;
  /** null: missing, truncated or not JSON. */
  readonly body: Resource | null;
}

/** Status 400: the service does not take this request, and may take another. */
export class BadRequestError extends Error {}

const redirects = [301, 302, 307, 308];
const seeOther = 303;
const busy = [408, 409, 429, 500, 503];
const gatewayFailures = [502, 504];

export class RedfishClient {
  private readonly root: URL;
  private readonly auth: string;
  private readonly insecure: boolean;

  constructor(url: URL, password: string) {
    this.root = new URL(`https://${url.host}`);
    this.auth = `${decodeURIComponent(url.username)}:${password}`;
    this.insecure = url.searchParams.get('insecure') === 'true';
  }

  async get(link: string, signal: AbortSignal): Promise<Resource> {
    const { body } = await this.send(link, null, signal);
    if (body === null) throw new TransientError(`GET ${link}: the response is truncated or not JSON`);
    return body;
  }

  /** POSTs `command`, or GETs if it is null. Rejects unless the status is 2xx. */
  async send(link: string, command: object | null, signal: AbortSignal): Promise<RedfishResponse> {
    let url = new URL(link, this.root);
    for (let hops = 0; hops <= bounds.redfishRedirectsMax; hops++) {
      // Behind a port forwarder, another port is another host's BMC.
      if (url.origin !== this.root.origin)
        throw new Error(`the BMC refers to ${url.origin}; credentials go only to ${this.root.origin}`);
      const response = await this.exchange(url, command, signal);
      const { status, headers } = response;
      if (status >= 200 && status <= 299) return response;
      const follows = redirects.includes(status) || (status === seeOther && command === null);
      if (!follows || headers.location === undefined)
        throw failureOf(command === null ? 'GET' : 'POST', url, response);
      url = new URL(headers.location, url);
    }
    throw new Error(`${link}: too many redirects`);
  }

  private exchange(url: URL, command: object | null, signal: AbortSignal): Promise<RedfishResponse> {
    signal.throwIfAborted();
    const text = command === null ? '' : JSON.stringify(command);
    const content =
      command === null
        ? {}
        : { 'Content-Type': 'application/json', 'Content-Length': Buffer.byteLength(text) };
    const outgoing = request(url, {
      method: command === null ? 'GET' : 'POST',
      headers: { Accept: 'application/json', 'OData-Version': '4.0', ...content },
      auth: this.auth,
      rejectUnauthorized: !this.insecure,
      // On a new connection, a failure before the handshake proves that nothing was sent.
      agent: false,
    });
    const expire = (): void => void outgoing.destroy(new Error('no answer in time'));
    const timer = setTimeout(expire, bounds.redfishRequestMs);
    signal.addEventListener('abort', expire);
    return new Promise<RedfishResponse>((resolve, reject) => {
      let phase: 'connecting' | 'sent' | 'responding' = 'connecting';
      outgoing.once('socket', (socket) => socket.once('secureConnect', () => (phase = 'sent')));
      outgoing.on('error', (error) => {
        if (phase === 'responding') return;
        const untrusted =
          !this.insecure && Boolean((outgoing.socket as TLSSocket | null)?.authorizationError);
        if (untrusted) reject(error);
        else if (phase === 'sent' && command !== null) reject(new UnconfirmedError(error.message));
        else reject(new TransientError(error.message));
      });
      outgoing.once('response', (incoming) => {
        phase = 'responding';
        let received = '';
        incoming.setEncoding('utf8').on('data', (chunk: string) => {
          received += chunk;
          if (received.length > bounds.redfishResponseMaxBytes) outgoing.destroy();
        });
        // Unlike `end`, this also fires when the connection breaks inside the body.
        incoming.once('close', () => {
          const { statusCode: status = 0, headers, complete } = incoming;
          resolve({ status, headers, body: complete ? parsed(received) : null });
        });
      });
      outgoing.end(text);
    }).finally(() => {
      clearTimeout(timer);
      signal.removeEventListener('abort', expire);
    });
  }
}

function failureOf(method: 'GET' | 'POST', url: URL, { status, headers }: RedfishResponse): Error {
  if (status === 401) return new Error('wrong user or password');
  if (status === 403) return new Error('wrong user or password, or the user lacks the privilege');
  const message = `${method} ${url.pathname}: status ${status}`;
  if (status === 400) return new BadRequestError(message);
  const retryAfterMs = 1000 * (Number(headers['retry-after']) || 0);
  const isOpen = status === seeOther || gatewayFailures.includes(status);
  if (isOpen && method === 'POST') return new UnconfirmedError(message, retryAfterMs);
  return isOpen || busy.includes(status) ? new TransientError(message, retryAfterMs) : new Error(message);
}

function parsed(text: string): Resource | null {
  try {
    const value: unknown = JSON.parse(text);
    return isRecord(value) ? value : null;
  } catch {
    return null;
  }
}
