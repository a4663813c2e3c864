/** TLS between members, keyed by the cluster's secret. */
import { constants, createHash, createHmac, randomBytes, timingSafeEqual } from 'node:crypto';
import { connect } from 'node:net';
import { connect as tlsConnect, type TLSSocket } from 'node:tls';

import { errnoOf } from '../../lib/errors.js';

// TLS 1.2 because Node offers external pre-shared keys there only; ephemeral keys, so that a secret that leaks
// later opens no recorded hello.
export const tlsOptions = {
  minVersion: 'TLSv1.2',
  maxVersion: 'TLSv1.2',
  ciphers: 'ECDHE-PSK-CHACHA20-POLY1305',
  // A resumed session skips the check of the secret, which may have been replaced. A renegotiation would bypass the rate limit.
  secureOptions: constants.SSL_OP_NO_TICKET | constants.SSL_OP_NO_RENEGOTIATION,
} as const;

/** Ends the identity of a connection that only probes a path. */
export const probeSuffix = '/path';

export interface Destination {
  /** null: routing chooses the source address. */
  readonly from: string | null;
  readonly to: string;
  readonly port: number;
}

/**
 * The PSK identity of a cluster's secret. It is sent in the clear, and reveals neither the cluster nor the
 * secret.
 */
export function bootstrapIdentity(cluster: string, secret: Uint8Array): string {
  return createHash('sha256').update(cluster).update(secret).digest('hex').slice(0, 16);
}

const tagPattern = /([0-9a-f]{24})\.([0-9a-f]{24})\.invalid/;
/** A member's ClientHello is far shorter. */
const clientHelloMaxBytes = 1024;

function codeOf(nonce: string, secret: Uint8Array): string {
  return createHmac('sha256', secret).update(`member-tag:${nonce}`).digest('hex').slice(0, 24);
}

/** The server name in a member's ClientHello: a nonce and its HMAC by the secret. */
function memberTag(secret: Uint8Array): string {
  const nonce = randomBytes(12).toString('hex');
  return `${nonce}.${codeOf(nonce, secret)}.invalid`;
}

/** The nonce of a valid tag in the first bytes of a connection; null: they have none. */
export function memberTagIn(head: Buffer, secrets: readonly Uint8Array[]): string | null {
  const [, nonce, code] = tagPattern.exec(head.toString('latin1', 0, clientHelloMaxBytes)) ?? [];
  if (nonce === undefined || code === undefined) return null;
  const isBy = (secret: Uint8Array): boolean =>
    timingSafeEqual(Buffer.from(code), Buffer.from(codeOf(nonce, secret)));
  return secrets.some(isBy) ? nonce : null;
}

export function dialTls(
  { from, to, port }: Destination,
  secret: Uint8Array,
  identity: string,
  protocols?: string[],
): TLSSocket {
  return tlsConnect({
    ...tlsOptions,
    socket: connect({ host: to, port, noDelay: true, ...(from !== null && { localAddress: from }) }),
    ...(protocols && { ALPNProtocols: protocols }),
    servername: memberTag(secret),
    checkServerIdentity: () => undefined,
    pskCallback: () => ({ psk: Buffer.from(secret), identity }),
  });
}

export function isTlsError(error: Error): boolean {
  const code = errnoOf(error) ?? '';
  return code.startsWith('ERR_SSL_') || code === 'EPROTO';
}
