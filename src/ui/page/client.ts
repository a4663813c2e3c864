/** The page's requests to the API. */
import type { Problem } from '../schemas.js';
import { type Cockpit, CockpitTransport } from './cockpit.js';
import { directTransport } from './direct.js';
import type { ApiRequest, DisplayLink } from './transport.js';

const apiPrefix = '/api/v1';
/** A server that hangs must look like one that is gone. */
const readTimeoutMs = 4000;

const { cockpit } = globalThis as { cockpit?: Cockpit };
const transport = cockpit === undefined ? directTransport() : new CockpitTransport(cockpit);

export function get<Result>(path: string): Promise<Result> {
  return request({ method: 'GET', path, body: '', timeoutMs: readTimeoutMs });
}

export function post<Result>(path: string, body: object): Promise<Result> {
  return request({ method: 'POST', path, body: JSON.stringify(body), timeoutMs: null });
}

export function openDisplay(vm: string): DisplayLink {
  return transport.openDisplay(`${apiPrefix}/vms/${vm}/display`);
}

export function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}

async function request<Result>({ path, ...rest }: ApiRequest): Promise<Result> {
  const { ok, text } = await transport.request({ ...rest, path: `${apiPrefix}${path}` });
  const body: unknown = JSON.parse(text);
  if (ok) return body as Result;
  const { code, message } = (body as { error: Problem }).error;
  throw new Error(`${code}: ${message}`);
}
