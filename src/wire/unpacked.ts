/** Reads msgpack that another member wrote. */
import { unpack } from 'msgpackr';

/** null: it cannot be read. */
export function unpacked(bytes: Uint8Array): unknown {
  try {
    return unpack(bytes);
  } catch {
    return null;
  }
}
