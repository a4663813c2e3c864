import type { FalconError } from './errors.js';

/** As Promise.withResolvers, which Node.js 20 does not have. */
export function withResolvers<T = void>(): {
  readonly promise: Promise<T>;
  readonly resolve: (value: T) => void;
  readonly reject: (error: FalconError) => void;
} {
  let resolve!: (value: T) => void;
  let reject!: (error: FalconError) => void;
  const promise = new Promise<T>((...settle) => ([resolve, reject] = settle));
  return { promise, resolve, reject };
}
