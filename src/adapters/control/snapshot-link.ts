/**
 * The connection over which members exchange snapshots, because hosts need no ssh access to each other. It uses the member's
 * port and secret. The daemon passes it to a child process before the handshake, so that no data crosses its event loop.
 */
import { once } from 'node:events';
import type { Socket } from 'node:net';
import { createServer, type TLSSocket } from 'node:tls';

import { bounds } from '../../lib/bounds.js';
import { FalconError, messageOf } from '../../lib/errors.js';
import { bootstrapIdentity, type Destination, dialTls, probeSuffix, tlsOptions } from './tls.js';

/** Its ALPN name. An earlier release ignores that, takes the connection for a probe, and closes it without a warning. */
const protocol = 'falcon-snapshots-1';

export interface LinkKeys {
  readonly cluster: string;
  /** The first is the one to dial with. */
  readonly secrets: readonly Uint8Array[];
}

/** `head`: the first bytes of a connection. */
export function isSnapshotLink(head: Buffer): boolean {
  return head.includes(protocol);
}

/** Tries the paths to a member in their order. Errors: HOST_UNREACHABLE, VERSION_MISMATCH. */
export async function dialSnapshotLink(
  paths: readonly Destination[],
  { cluster, secrets }: LinkKeys,
): Promise<TLSSocket> {
  const failures: string[] = [];
  for (const path of paths) {
    const socket = dialTls(path, secrets[0]!, bootstrapIdentity(cluster, secrets[0]!) + probeSuffix, [
      protocol,
    ]);
    try {
      await once(socket, 'secureConnect', { signal: AbortSignal.timeout(bounds.snapshotHandshakeMs) });
    } catch (error) {
      socket.destroy();
      failures.push(`${path.to}: ${messageOf(error)}`);
      continue;
    }
    if (socket.alpnProtocol === protocol) return watched(socket);
    socket.destroy();
    throw new FalconError('VERSION_MISMATCH', `${path.to} runs an older release`);
  }
  throw new FalconError('HOST_UNREACHABLE', failures.join('; '));
}

/** `head` has been read from `socket`. Rejects unless the peer has a secret of the cluster. */
export function acceptSnapshotLink(
  socket: Socket,
  head: Buffer,
  { cluster, secrets }: LinkKeys,
): Promise<TLSSocket> {
  const server = createServer({
    ...tlsOptions,
    ALPNProtocols: [protocol],
    handshakeTimeout: bounds.snapshotHandshakeMs,
    pskCallback(_socket, identity) {
      const secret = secrets.find((one) => bootstrapIdentity(cluster, one) + probeSuffix === identity);
      return secret === undefined ? null : Buffer.from(secret);
    },
  });
  return new Promise((resolve, reject) => {
    server.once('secureConnection', (secured) => resolve(watched(secured))).once('tlsClientError', reject);
    socket.pause().unshift(head);
    server.emit('connection', socket);
  });
}

/** Its reader notices the end. */
function watched(socket: TLSSocket): TLSSocket {
  socket.on('error', () => socket.destroy());
  return socket.setTimeout(bounds.backupSilenceMs, () => socket.destroy());
}
