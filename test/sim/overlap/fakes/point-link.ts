/** Replaces src/operations/archive/point-link.ts: there is one point, whose first disk holds the number `pointWrite`. */
import { Site } from '../site.js';

export * from '../../../../src/operations/archive/point-link.js';

/** No client writes it. */
export const pointWrite = -1;

export function openPoint(): Promise<object> {
  const { cluster, vm } = Site.current.engine.config;
  return Promise.resolve({
    ...{ name: 'point', label: 'good', manifest: { cluster, vm, createdAt: '2029-01-01T00:00:00.000Z' } },
    history: () => Promise.resolve(null),
    close: () => undefined,
    [Symbol.dispose]: () => undefined,
    async *read(disk: number) {
      if (disk === 0) yield { start: 0, length: 8, data: Buffer.from(Float64Array.of(pointWrite).buffer) };
    },
  });
}
