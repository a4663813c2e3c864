/** The memory files of a replica's guests, from one QEMU to the next. */
import type { FileHandle } from 'node:fs/promises';

import { bounds } from '../../lib/bounds.js';
import { monotonicMs, sleep } from '../../lib/time.js';
import {
  holdRamFile,
  makeRamFile,
  type RamFileOptions,
  removeRamFile,
  removeRamFiles,
  reserveRamFile,
  restoreRamName,
} from './ram-file.js';

export class GuestMemories {
  /** The memory of a stale orphan. A resync into it sends only the pages that differ. */
  private base: string | null = null;
  private removal: Promise<unknown> = Promise.resolve();
  private readonly options: RamFileOptions;

  constructor(options: RamFileOptions) {
    this.options = options;
  }

  /** Resolves when all that was released is removed. */
  async settled(): Promise<void> {
    await this.removal;
  }

  /** Its QEMU has exited. Existing mappings stay valid. */
  release(path: string, asBase: boolean): void {
    if (asBase) this.base = path;
    else this.removal = Promise.all([this.removal, removeRamFile(path)]).then(() => null);
  }

  dropBase(): void {
    if (this.base !== null) this.release(this.base, false);
    this.base = null;
  }

  /** To copy from; null: there is none, or no room for a copy. */
  async holdBase(): Promise<FileHandle | null> {
    return this.base === null ? null : holdRamFile(this.base).catch(() => null);
  }

  /** For a QEMU to use in place; null: there is none. Errors: those of the file system. */
  takeBase(): string | null {
    const { base } = this;
    if (base !== null) restoreRamName(base);
    this.base = null;
    return base;
  }

  /**
   * Waits for room, since the previous guest's memory is freed only with its last mapping. Errors:
   * QEMU_FAILED.
   */
  async make(reserve: boolean): Promise<string> {
    const { directory, name } = this.options;
    this.dropBase();
    await this.settled();
    for (const until = monotonicMs() + bounds.guestMemoryWaitMs; ; await sleep(bounds.guestMemoryRetryMs)) {
      let path: string | null = null;
      try {
        await removeRamFiles(directory, name);
        path = makeRamFile(this.options);
        if (reserve) await reserveRamFile(path);
        return path;
      } catch (error) {
        if (path !== null) await removeRamFile(path);
        if (monotonicMs() >= until) throw error;
      }
    }
  }
}
