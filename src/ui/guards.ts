/**
 * Who may use the HTTP server. Loopback alone keeps nobody out: every local user can connect, and so can every web page
 * in the operator's browser.
 */
import { createHash, randomBytes, timingSafeEqual } from 'node:crypto';
import type { IncomingHttpHeaders } from 'node:http';

import { bounds } from '../lib/bounds.js';
import { FalconError } from '../lib/errors.js';

/** With any port, since an SSH tunnel may end on another one. */
const loopbackHost = /^(127\.0\.0\.1|localhost|\[::1\])(:\d{1,5})?$/;

export function newToken(): string {
  return randomBytes(bounds.secretBytes).toString('base64url');
}

/** A foreign Host header is what DNS rebinding looks like. Errors: ORIGIN_REFUSED. */
export function requireOwnOrigin({ host = '', origin }: IncomingHttpHeaders): void {
  if (!loopbackHost.test(host))
    throw new FalconError('ORIGIN_REFUSED', 'the Host header must be 127.0.0.1, localhost or [::1]');
  if (origin !== undefined && origin !== `http://${host}`)
    throw new FalconError('ORIGIN_REFUSED', 'the Origin header names another site');
}

/** The token is no cookie, which a browser would also send to other ports of this host. Errors: ORIGIN_REFUSED, TOKEN_WRONG. */
export function requireToken(headers: IncomingHttpHeaders, token: string): void {
  const site = headers['sec-fetch-site'];
  if (site !== undefined && site !== 'same-origin' && site !== 'none')
    throw new FalconError('ORIGIN_REFUSED', 'the browser sent it for another site');
  const given = /^Bearer (\S+)$/i.exec(headers.authorization ?? '')?.[1] ?? '';
  if (!timingSafeEqual(digest(given), digest(token)))
    throw new FalconError('TOKEN_WRONG', 'use the address that falcon ui printed');
}

/** The part of the content security policy that also applies in Cockpit. */
export const pagePolicy: readonly string[] = [
  "default-src 'none'",
  "script-src 'self'",
  "style-src 'self'",
  // noVNC makes its mouse cursor an image.
  "img-src 'self' data:",
  "base-uri 'none'",
  "form-action 'none'",
  "require-trusted-types-for 'script'",
  "trusted-types 'none'",
];

/** For every response. */
export const securityHeaders: Readonly<Record<string, string>> = {
  'Content-Security-Policy': [...pagePolicy, "frame-ancestors 'none'", "connect-src 'self'"].join('; '),
  'Cache-Control': 'no-store',
  'Cross-Origin-Opener-Policy': 'same-origin',
  'Cross-Origin-Resource-Policy': 'same-origin',
  'Referrer-Policy': 'same-origin',
  'X-Content-Type-Options': 'nosniff',
};

/** Gives both sides of a comparison the same length. */
function digest(text: string): Buffer {
  return createHash('sha256').update(text).digest();
}
