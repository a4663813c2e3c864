/** What the two ends of a path's probe connection send. */
import type { TLSSocket } from 'node:tls';

import { pack } from 'msgpackr';

import { pathStates, type PathStatus } from '../../paths/pairs.js';
import { fieldsOf, isCount, unpacked } from '../../wire/unpacked.js';
import { framed, FrameReader } from './frames.js';

export type ProbedPath = Omit<PathStatus, 'fabric'>;

export interface Probe {
  readonly node: number;
  /** By the sender's clock. */
  readonly sentAt: number;
  readonly rerouting: boolean;
  /** All paths of the pair, as the sender has them. */
  readonly paths: readonly ProbedPath[];
}

/** The `sentAt` of a probe, as its answer; or that the peer misses the prober on the fabric. */
export type Reply = number | 'silent';

/** Drops the message if the path is congested, so that no queue builds up. */
export function sendOnPath(socket: TLSSocket, message: Probe | Reply): void {
  if (socket.writableLength === 0) socket.write(framed(pack(message)));
}

/** Anything but a `Message` closes the connection. */
export function readFromPath<Message>(
  socket: TLSSocket,
  isMessage: (value: unknown) => value is Message,
  take: (message: Message) => void,
): void {
  const reader = new FrameReader();
  socket.on('data', (chunk: Buffer) => {
    reader.add(chunk);
    while (reader.excess === null && !socket.destroyed) {
      const body = reader.next();
      if (body === null) return;
      const message = unpacked(body);
      if (!isMessage(message)) break;
      take(message);
    }
    socket.destroy();
  });
}

export function isProbe(value: unknown): value is Probe {
  const { node, sentAt, rerouting, paths } = fieldsOf<Probe>(value);
  const isStamped = isCount(node) && typeof sentAt === 'number' && typeof rerouting === 'boolean';
  return isStamped && Array.isArray(paths) && paths.every(isProbedPath);
}

export function isReply(value: unknown): value is Reply {
  return value === 'silent' || Number.isFinite(value);
}

function isProbedPath(value: unknown): boolean {
  const { from, to, state, roundTripMs } = fieldsOf<ProbedPath>(value);
  const hasEnds = typeof from === 'string' && typeof to === 'string';
  return (
    hasEnds &&
    pathStates.some((one) => one === state) &&
    (roundTripMs === null || Number.isFinite(roundTripMs))
  );
}
