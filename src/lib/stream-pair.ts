import { Duplex, PassThrough } from 'node:stream';
import type { ReadableWritablePair } from 'node:stream/web';

/** Node.js accepts its own streams here. Its declarations list only web streams. */
function join(readable: PassThrough, writable: PassThrough): Duplex {
  return Duplex.from({ readable, writable } as unknown as ReadableWritablePair);
}

/**
 * Two connected streams. Destroying one destroys the other.
 * With `duplexPair` of node:stream, the other only ends, and its next write never completes.
 */
export function streamPair(): [Duplex, Duplex] {
  const [there, back] = [new PassThrough(), new PassThrough()];
  return [join(back, there), join(there, back)];
}
