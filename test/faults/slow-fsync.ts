/** Slow storage for the hosts of a cluster on this machine, by a library that their processes preload. */
import { execFileSync } from 'node:child_process';
import { mkdirSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { repositoryRoot } from '../../src/lib/root.js';
import type { Repair } from './gray-faults.js';

export class SlowFsync {
  /** For LD_PRELOAD. */
  readonly library: string;
  private readonly directory: string;

  /** Makes `directory`, and compiles the library into it. */
  constructor(directory: string) {
    this.directory = directory;
    this.library = join(directory, 'slow-fsync.so');
    mkdirSync(directory);
    const source = join(repositoryRoot, 'cluster/faults/slow-fsync.c');
    execFileSync('cc', [
      '-shared',
      '-fPIC',
      `-DDELAYS=${JSON.stringify(directory)}`,
      '-o',
      this.library,
      source,
    ]);
  }

  /** Throws if no process in that network namespace has loaded the library. */
  delay(netns: string, ms: number): Repair {
    const file = join(this.directory, String(statSync(join('/run/netns', netns)).ino));
    const set = (value: number): void => writeFileSync(file, Uint32Array.of(value), { flag: 'r+' });
    set(ms);
    return () => set(0);
  }
}
