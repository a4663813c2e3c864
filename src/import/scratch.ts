/** A private folder for unpacked files. It lies beside the new cluster, because /tmp is often small or in memory. */
import { accessSync, constants, existsSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join, resolve } from 'node:path';

import { FalconError, messageOf } from '../lib/errors.js';

export class Scratch {
  private readonly beside: string;
  private root: string | null = null;

  /** `beside` need not exist. Nothing is created until a folder is asked for. */
  constructor(beside: string) {
    this.beside = resolve(beside);
  }

  /** A new, empty folder. Errors: USAGE. */
  folder(): string {
    try {
      this.root ??= mkdtempSync(join(this.parent(), 'falcon-import-'));
      return mkdtempSync(join(this.root, 'part-'));
    } catch (error) {
      throw new FalconError('USAGE', messageOf(error), { cause: error });
    }
  }

  [Symbol.dispose](): void {
    this.remove();
  }

  remove(): void {
    if (this.root !== null) rmSync(this.root, { recursive: true, force: true });
    this.root = null;
  }

  private parent(): string {
    let parent = dirname(this.beside);
    while (!existsSync(parent)) parent = dirname(parent);
    try {
      accessSync(parent, constants.W_OK);
      return parent;
    } catch {
      return tmpdir();
    }
  }
}
