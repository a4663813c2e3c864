/** TLS between members, keyed by the cluster's secret. */
import { createHash } from 'node:crypto';
import { connect } from 'node:net';
import { connect as tlsConnect } from 'node:tls';
import type { TLSSocket } from 'node:tls';

import { errnoOf } from '../../lib/errors.js';

// TLS 1.2 because Node offers external pre-shared keys there only; ephemeral keys, so that a secret that leaks
// later opens no recorded hello.
export const tlsOptions = {
  minVersion: 'TLSv1.2',
  maxVersion: 'TLSv1.2',
  ciphers: 'ECDHE-PSK-CHACHA20-POLY1305',
} as const;

/** Ends the identity of a connection that only probes a path. */
export const probeSuffix = '/path';

export interface Destination {
  /** null: routing chooses the source address. */
  readonly from: string | null;
  readonly to: string;
  readonly port: number;
}

/** The name of a cluster's secret, which crosses the network in the clear and tells nothing of either. */
export function bootstrapIdentity(cluster: string, secret: Uint8Array): string {
  return createHash('sha256').update(cluster).update(secret).digest('hex').slice(0, 16);
}

export function dialTls({ from, to, port }: Destination, secret: Uint8Array, identity: string): TLSSocket {
  return tlsConnect({
    ...tlsOptions,
    socket: connect({ host: to, port, noDelay: true, ...(from !== null && { localAddress: from }) }),
    checkServerIdentity: () => undefined,
    pskCallback: () => ({ psk: Buffer.from(secret), identity }),
  });
}

export function isTlsError(error: Error): boolean {
  const code = errnoOf(error) ?? '';
  return code.startsWith('ERR_SSL_') || code === 'EPROTO';
}
