/**
 * Records whether the entire log is fsynced. With `durability: memory` it is written without fsync, so after
 * a crash it may lack acknowledged entries. A marker beside the log records that, from before the first such
 * write until a clean stop has fsynced the log. It describes how the log was written, regardless of the
 * configuration at the next start.
 */
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';

import { errnoOf } from '../lib/errors.js';
import { replaceFile, replaceFileAsync, syncDirectory } from '../lib/forced-file.js';
import { Serial } from '../lib/serial.js';

const words = { forced: 'forced\n', written: 'written\n' } as const;

export class ForcedLog {
  /** Whether the log was fsynced when its last writer exited, cleanly or not. */
  readonly whole: boolean;
  private readonly directory: string;
  private readonly path: string;
  private readonly changes = new Serial();
  private said: string | null;

  /** `otherwise`: what holds for a log without the word: a new node's, or one that an earlier version wrote. */
  constructor(walDirectory: string, otherwise: () => boolean) {
    this.directory = walDirectory;
    this.path = join(walDirectory, 'forced');
    this.said = this.read();
    this.whole = this.said === null ? otherwise() : this.said === words.forced;
  }

  get isMarked(): boolean {
    return this.said !== null;
  }

  get isMarkedUnforced(): boolean {
    return this.said === words.written;
  }

  /** From now on, entries are written without fsync. */
  writes(): Promise<void> {
    return this.say(words.written);
  }

  /** The data plane has fsynced the log, and fsyncs all further entries. */
  isForced(): Promise<void> {
    return this.say(words.forced);
  }

  /** Fsyncs the log. It must have no writer, and any loss must already be recorded in the hard state. */
  force(): void {
    if (this.said === words.forced) return;
    for (const file of readdirSync(this.directory)) syncDirectory(join(this.directory, file));
    replaceFile(this.path, words.forced);
    this.said = words.forced;
  }

  private read(): string | null {
    try {
      return readFileSync(this.path, 'utf8');
    } catch (error) {
      if (errnoOf(error) === 'ENOENT') return null;
      throw error;
    }
  }

  /** It is the old word or the new one at any instant. */
  private say(word: string): Promise<void> {
    return this.changes.run(async () => {
      if (this.said === word) return;
      // After a failure it may be either.
      this.said = null;
      await replaceFileAsync(this.path, word);
      this.said = word;
    });
  }
}
