/** Replaces the synchronous writes of node:fs, to kill a command at any one of them or to fill its target. */
import fs from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';

type Call = (...args: unknown[]) => unknown;

const changes = [
  'writeSync',
  'writeFileSync',
  'renameSync',
  'linkSync',
  'copyFileSync',
  'rmSync',
  'mkdtempSync',
];

export interface Faults {
  /** So many changes succeed. The next write is torn, and all later changes fail, those of cleanups too. */
  readonly steps?: number;
  /** In bytes. */
  readonly capacity?: number;
  /** There is no room for files with such a path, even empty ones. */
  readonly refused?: RegExp;
}

export interface Outcome<T> {
  readonly killed: boolean;
  readonly result: T | Error;
}

/** Hard links count once, and holes not at all. */
export function roomUsed(directory: string): number {
  return fs.readdirSync(directory).reduce((sum, name) => {
    const path = `${directory}/${name}`;
    const file = fs.lstatSync(path);
    return sum + (file.isDirectory() ? roomUsed(path) : (file.blocks * 512) / file.nlink);
  }, 0);
}

export async function withFaults<T>(
  directory: string,
  { steps = Infinity, capacity = Infinity, refused }: Faults,
  command: () => Promise<T>,
): Promise<Outcome<T>> {
  const calls = fs as unknown as Record<string, Call>;
  const real = Object.fromEntries([...changes, 'statfsSync'].map((name) => [name, calls[name]!]));
  const free = (): number => (capacity === Infinity ? 2 ** 50 : Math.max(capacity - roomUsed(directory), 0));
  let left = steps;
  for (const name of changes) {
    calls[name] = (...args) => {
      const [file, data, options] = args;
      if (file === 1 || file === 2) return real[name]!(...args);
      if (--left === -1 && name === 'writeFileSync' && typeof data === 'string')
        real[name]!(file, data.slice(0, data.length / 2), options);
      if (left < 0) throw new Error('killed');
      if (
        name.startsWith('write') &&
        ((data as Buffer).length > free() || refused?.test(String(file)) === true)
      )
        throw Object.assign(new Error('ENOSPC: no space left on device'), { code: 'ENOSPC' });
      return real[name]!(...args);
    };
  }
  calls['statfsSync'] = () => ({ blocks: 1, bavail: free(), bsize: 1 });
  syncBuiltinESMExports();
  const result = await command().catch((error: unknown) => error as Error);
  Object.assign(fs, real);
  syncBuiltinESMExports();
  return { killed: left < 0, result };
}
