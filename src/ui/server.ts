/** The HTTP server of `falcon ui`: it guards each request, then serves a file of the page or runs a route of the API. */
import { once } from 'node:events';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import type { Duplex } from 'node:stream';

import { bounds } from '../lib/bounds.js';
import { asFalconError, type ErrorCode, exitCodes, FalconError, messageOf } from '../lib/errors.js';
import { type Asset, loadAssets } from './assets.js';
import { DisplayServer } from './display.js';
import { newToken, requireOwnOrigin, requireToken, securityHeaders } from './guards.js';
import { describeApi } from './openapi.js';
import { apiPrefix, type Backend, matchRoute } from './route.js';
import { routes } from './routes.js';

export interface UiServer {
  /** Like `http://127.0.0.1:8470`. */
  readonly origin: string;
  readonly token: string;
  close(): Promise<void>;
}

const address = '127.0.0.1';

const statusOfCode: Readonly<Partial<Record<ErrorCode, number>>> = {
  USAGE: 400,
  REQUEST_INVALID: 400,
  TOKEN_WRONG: 401,
  ORIGIN_REFUSED: 403,
  READ_ONLY: 403,
  RESOURCE_UNKNOWN: 404,
  REQUEST_TOO_LARGE: 413,
};

const statusOfExit: Readonly<Record<number, number>> = {
  [exitCodes.refused]: 409,
  [exitCodes.unreachable]: 502,
  [exitCodes.timeout]: 504,
};

/** `port` 0 takes a free one. Errors: PORT_UNAVAILABLE. */
export async function startUiServer(backend: Backend, port: number): Promise<UiServer> {
  const token = newToken();
  const assets = loadAssets();
  const limits = {
    headersTimeout: bounds.uiRequestMs,
    requestTimeout: bounds.uiRequestMs,
    connectionsCheckingInterval: bounds.uiRequestMs,
  };
  const server = createServer(limits, (request, response) => {
    for (const [name, value] of Object.entries(securityHeaders)) response.setHeader(name, value);
    answer(request, { backend, token, assets }).then(
      (asset) => send(response, 200, asset),
      (error: unknown) => refuse(response, asFalconError(error)),
    );
  });
  const displays = new DisplayServer(backend, token);
  server.on('upgrade', (request: IncomingMessage, socket: Duplex, head: Buffer) =>
    displays.upgrade(request, socket, head, statusOf),
  );
  server.maxConnections = bounds.uiMaxConnections;
  try {
    await once(server.listen(port, address), 'listening');
  } catch (error) {
    throw new FalconError('PORT_UNAVAILABLE', `${messageOf(error)}; choose another with --port`, {
      cause: error,
    });
  }
  return {
    origin: `http://${address}:${(server.address() as AddressInfo).port}`,
    token,
    async close() {
      const closed = once(server.close(), 'close');
      server.closeAllConnections();
      displays.close();
      await closed;
    },
  };
}

interface Context {
  readonly backend: Backend;
  readonly token: string;
  readonly assets: ReadonlyMap<string, Asset>;
}

async function answer(request: IncomingMessage, { backend, token, assets }: Context): Promise<Asset> {
  const { method = '', url = '', headers } = request;
  requireOwnOrigin(headers);
  const [path = '', query] = url.split('?', 2);
  const asset = method === 'GET' ? assets.get(path) : undefined;
  if (asset !== undefined) return asset;

  requireToken(headers, token);
  if (method === 'GET' && path === `${apiPrefix}/openapi.json`) return json(describeApi(routes));
  const { route, vm } = matchRoute(routes, method, path);
  if (route.method === 'GET')
    return json(await route.run(backend, vm, Object.fromEntries(new URLSearchParams(query))));
  if (!backend.writable) throw new FalconError('READ_ONLY', 'start it with --allow-writes');
  return json(await route.run(backend, vm, await readJson(request)));
}

async function readJson(request: IncomingMessage): Promise<unknown> {
  if (!/^application\/json\s*(;|$)/i.test(request.headers['content-type'] ?? ''))
    throw new FalconError('REQUEST_INVALID', 'the Content-Type must be application/json');
  const chunks: Buffer[] = [];
  let bytes = 0;
  // The rest of a body that is too large is discarded, so that its sender gets to read the error.
  for await (const chunk of request as AsyncIterable<Buffer>) {
    bytes += chunk.length;
    if (bytes <= bounds.uiBodyMaxBytes) chunks.push(chunk);
  }
  if (bytes > bounds.uiBodyMaxBytes)
    throw new FalconError('REQUEST_TOO_LARGE', `the body may have ${bounds.uiBodyMaxBytes} bytes`);
  try {
    return JSON.parse(Buffer.concat(chunks).toString('utf8'));
  } catch (error) {
    throw new FalconError('REQUEST_INVALID', 'the body is not JSON', { cause: error });
  }
}

function statusOf({ code, exit }: FalconError): number {
  return statusOfCode[code] ?? statusOfExit[exit] ?? 500;
}

function refuse(response: ServerResponse, error: FalconError): void {
  const { code, message } = error;
  if (code === 'TOKEN_WRONG') response.setHeader('WWW-Authenticate', 'Bearer');
  send(response, statusOf(error), json({ error: { code, message } }));
}

function json(value: unknown): Asset {
  return { type: 'application/json', text: `${JSON.stringify(value)}\n` };
}

function send(response: ServerResponse, status: number, { type, text }: Asset): void {
  response.writeHead(status, { 'Content-Type': `${type}; charset=utf-8` }).end(text);
}
