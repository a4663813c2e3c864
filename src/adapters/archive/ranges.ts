/** Lists of byte ranges, which are always in ascending order. */
import type { Range } from './archive-filter.js';

export interface Division extends Range {
  /** false: a hole. */
  readonly data: boolean;
}

/** Divides `wanted` into what `data` covers, and the rest. */
export function divide(wanted: readonly Range[], data: readonly Range[]): Division[] {
  const pieces: Division[] = [];
  let next = 0;
  for (const { start, length } of wanted) {
    for (let at = start; at < start + length;) {
      while (next < data.length && data[next]!.start + data[next]!.length <= at) next++;
      const { start: from, length: bytes } = data[next] ?? { start: Infinity, length: 0 };
      const until = Math.min(from <= at ? from + bytes : from, start + length);
      pieces.push({ start: at, length: until - at, data: from <= at });
      at = until;
    }
  }
  return pieces;
}

/** Cuts `range` at each multiple of `bytes`. */
export function* chunksOf({ start, length }: Range, bytes: number): Generator<Range> {
  for (let at = start; at < start + length;) {
    const until = Math.min((Math.floor(at / bytes) + 1) * bytes, start + length);
    yield { start: at, length: until - at };
    at = until;
  }
}
