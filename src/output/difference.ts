/** Finds the first difference between two outputs, of which only the last bytes are retained. */

export const shownBytes = 64;
const bytesShownBefore = 16;

export interface Tail {
  /** The byte offset in the connection's output at which `bytes` ends. */
  readonly end: number;
  readonly bytes: Uint8Array;
}

export interface Difference {
  /** The byte offset of the first difference in the output; null: the retained bytes are equal. */
  readonly at: number | null;
  /** The byte offset in the output at which `expected` and `found` begin. */
  readonly from: number;
  readonly expected: Uint8Array;
  readonly found: Uint8Array;
}

/**
 * Offsets count from the beginning of the connection's output. Only the range that both tails cover is
 * compared.
 */
export function firstDifference(expected: Tail, found: Tail): Difference {
  const start = Math.max(expected.end - expected.bytes.length, found.end - found.bytes.length);
  const end = Math.min(expected.end, found.end);
  let at: number | null = null;
  for (let position = start; position < end && at === null; position++) {
    if (byteAt(expected, position) !== byteAt(found, position)) at = position;
  }
  if (at === null && expected.end !== found.end && start <= end) at = end;
  const from = Math.max(start, (at ?? end) - bytesShownBefore);
  return { at, from, expected: cut(expected, from), found: cut(found, from) };
}

function byteAt(tail: Tail, position: number): number | undefined {
  return tail.bytes[position - (tail.end - tail.bytes.length)];
}

function cut(tail: Tail, from: number): Uint8Array {
  const start = from - (tail.end - tail.bytes.length);
  return start < 0 ? new Uint8Array() : tail.bytes.slice(start, start + shownBytes);
}
