/** Cuts the power in the middle of synchronous file operations: later ones fail, and some that were not fsynced are undone. */
import fs from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import { dirname } from 'node:path';

import type { Random } from '../../src/lib/random.js';

type Change = 'writeSync' | 'appendFileSync' | 'renameSync' | 'rmSync' | 'fsyncSync';

interface Unsynced {
  /** The file or directory whose fsync makes it durable. */
  readonly path: string;
  readonly isOrdered: boolean;
  undo(): void;
}

const real = { ...fs };

const pathOf = (file: unknown): string => real.readlinkSync(`/proc/self/fd/${String(file)}`);

/** Returns how to put the file back as it is now. */
function saved(path: string): () => void {
  const content = real.existsSync(path) ? real.readFileSync(path) : null;
  return () => (content === null ? real.rmSync(path, { force: true }) : real.writeFileSync(path, content));
}

export class PowerFailure {
  /** The changes that were attempted. */
  steps = 0;
  /** The path of the change that the failure has prevented; null: there was none yet. */
  struckAt: string | null = null;
  private readonly atStep: number;
  private readonly isAffected: (path: string, struckAt: string) => boolean;
  private unsynced: Unsynced[] = [];

  /** `isAffected`: whether a file's host has lost its power too. */
  constructor(atStep: number, isAffected: (path: string, struckAt: string) => boolean) {
    this.atStep = atStep;
    this.isAffected = isAffected;
  }

  async during<Result>(random: Random, work: () => Promise<Result>): Promise<Result> {
    const changes: readonly Change[] = ['writeSync', 'appendFileSync', 'renameSync', 'rmSync', 'fsyncSync'];
    let isNested = false;
    for (const name of changes) {
      const patched = (...args: unknown[]): unknown => {
        const call = (): unknown => (real[name] as (...args: unknown[]) => unknown)(...args);
        if (isNested) return call();
        this.before(name, args);
        isNested = true;
        try {
          return call();
        } finally {
          isNested = false;
        }
      };
      Object.assign(fs, { [name]: patched });
    }
    syncBuiltinESMExports();
    try {
      return await work();
    } finally {
      for (const name of changes) Object.assign(fs, { [name]: real[name] });
      syncBuiltinESMExports();
      this.loseUnsynced(random);
    }
  }

  private before(name: Change, [first, second, , length, position]: readonly unknown[]): void {
    const path = typeof first === 'number' ? pathOf(first) : String(first);
    if (name === 'rmSync' && !real.existsSync(path)) return;
    if (this.steps++ === this.atStep) this.struckAt = path;
    if (this.struckAt !== null && this.isAffected(path, this.struckAt))
      throw new Error('the power has failed');
    if (name === 'fsyncSync') this.unsynced = this.unsynced.filter((one) => one.path !== path);
    else if (name === 'appendFileSync') this.unsynced.push({ path, isOrdered: true, undo: saved(path) });
    else if (name === 'writeSync' && typeof position === 'number')
      this.beforeWrite(path, position, Number(length));
    else if (name !== 'writeSync') {
      const undos = [saved(path), ...(name === 'renameSync' ? [saved(String(second))] : [])];
      this.unsynced.push({
        path: dirname(path),
        isOrdered: true,
        undo: () => undos.forEach((undo) => undo()),
      });
    }
  }

  private beforeWrite(path: string, position: number, length: number): void {
    const old = Buffer.alloc(length);
    const access = (work: (file: number) => void): void => {
      const file = real.openSync(path, 'r+');
      work(file);
      real.closeSync(file);
    };
    access((file) => real.readSync(file, old, 0, length, position));
    const undo = (): void => access((file) => real.writeSync(file, old, 0, length, position));
    this.unsynced.push({ path, isOrdered: false, undo });
  }

  /** Writes in place are lost in any order. Other changes are journaled, so only the last ones are. */
  private loseUnsynced(random: Random): void {
    const { struckAt } = this;
    if (struckAt === null) return;
    const exposed = this.unsynced.filter(({ path }) => this.isAffected(path, struckAt));
    const kept = random.below(exposed.length + 1);
    const lost = exposed.filter(({ isOrdered }, at) => (isOrdered ? at >= kept : random.chance(0.5)));
    for (const change of lost.reverse()) change.undo();
  }
}
