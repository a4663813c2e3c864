import { Socket } from 'node:net';

import { loadNative } from '../../src/adapters/addon/native.js';
import { withoutReadAhead } from '../../src/lib/processes.js';

/** The daemon's end of a channel, and QEMU's. */
export function socketPair(): [ours: Socket, theirs: Socket] {
  const [ours, theirs] = loadNative().socketPair();
  return [withoutReadAhead(() => new Socket({ fd: ours })), new Socket({ fd: theirs })];
}
