/** The page's requests to the API, and its token. */
import type { Problem } from '../schemas.js';

/** A server that hangs must look like one that is gone. */
const readTimeoutMs = 4000;

/**
 * Moves the token from the address into this tab's storage, so that it is neither bookmarked nor shown on a shared screen.
 * Browsers send no fragment to a server.
 */
export function takeToken(): void {
  const token = new URLSearchParams(location.hash.slice(1)).get('token');
  if (token === null) return;
  sessionStorage.setItem('token', token);
  history.replaceState(null, '', '/');
}

export function token(): string {
  return encodeURIComponent(sessionStorage.getItem('token') ?? '');
}

export function get<Result>(path: string): Promise<Result> {
  return request(path, { signal: AbortSignal.timeout(readTimeoutMs) });
}

export function post<Result>(path: string, body: object): Promise<Result> {
  return request(path, { method: 'POST', body: JSON.stringify(body) });
}

export function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}

async function request<Result>(path: string, init: RequestInit): Promise<Result> {
  const headers = {
    Authorization: `Bearer ${token()}`,
    'Content-Type': 'application/json',
  };
  let response: Response;
  let body: unknown;
  try {
    response = await fetch(`/api/v1${path}`, { ...init, headers });
    body = await response.json();
  } catch (error) {
    throw new Error('falcon ui does not respond', { cause: error });
  }
  if (response.ok) return body as Result;
  const { code, message } = (body as { error: Problem }).error;
  throw new Error(`${code}: ${message}`);
}
