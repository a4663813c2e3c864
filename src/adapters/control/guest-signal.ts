/**
 * The message with which a host shows its guest to a member (src/guest/shown-guests.ts). It is the only message
 * of a probe connection to the member's port, which a member that does not know it closes without a warning.
 */
import { pack } from 'msgpackr';

import { bounds } from '../../lib/bounds.js';
import type { ShownGuest } from '../../ports/guest.js';
import { fieldsOf, isCount } from '../../wire/unpacked.js';
import { framed } from './frames.js';
import { bootstrapIdentity, type Destination, dialTls, probeSuffix } from './tls.js';

export interface GuestSignal extends ShownGuest {
  /** The sender's id, name and incarnation. A host that was removed or replaced is ignored. */
  readonly node: number;
  readonly name: string;
  readonly incarnation: number;
}

export interface ClusterKey {
  readonly cluster: string;
  readonly secret: Uint8Array;
}

export function isGuestSignal(value: unknown): value is GuestSignal {
  const { node, name, incarnation, mark } = fieldsOf<GuestSignal>(value);
  const { view, bootOp } = fieldsOf<NonNullable<GuestSignal['mark']>>(mark);
  const hasSender = isCount(node) && typeof name === 'string' && isCount(incarnation);
  return hasSender && (mark === null || (isCount(view) && isCount(bootOp)));
}

/** Resolves when the connection has ended, whether or not the signal has arrived. */
export function sendGuestSignal(
  destination: Destination,
  { cluster, secret }: ClusterKey,
  signal: GuestSignal,
): Promise<void> {
  const socket = dialTls(destination, secret, bootstrapIdentity(cluster, secret) + probeSuffix);
  const deadline = setTimeout(() => socket.destroy(), bounds.bootstrapHandshakeMs);
  socket.on('error', () => socket.destroy());
  socket.once('secureConnect', () => socket.end(framed(pack(signal))).resume());
  return new Promise((resolve) =>
    socket.once('close', () => {
      clearTimeout(deadline);
      resolve();
    }),
  );
}
