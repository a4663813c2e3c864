/**
 * The VM's lock, as one session of `falcon-host serve` holds it for its command. The session takes that command's steps, so
 * it can refuse all of them once the lock has ended, and it lets no other command in while one is under way.
 */
import { hostname } from 'node:os';

import type { Lock } from '../adapters/lock.js';
import { bounds } from '../lib/bounds.js';
import { asFalconError, FalconError } from '../lib/errors.js';
import { falconCommand } from '../lib/shell.js';
import { holderText, newHolder, type Holder, type LockFile } from './lock-file.js';

export type LockReply =
  | { readonly state: 'taken' }
  /** The host has no part of the cluster. */
  | { readonly state: 'absent' }
  | { readonly state: 'held'; readonly holder: Holder | null };

interface Held {
  readonly id: string;
  readonly file: LockFile;
  readonly lock: Lock;
  readonly steps: Set<Promise<unknown>>;
  readonly watch: NodeJS.Timeout;
  /** Checks since the last request that named this lock. Time in which this process was blocked does not count as the command's silence. */
  silentChecks: number;
}

export class SessionLock {
  private readonly cleanUp: () => Promise<void>;
  private held: Held | null = null;
  private ending: Promise<void> = Promise.resolve();
  private whyEnded = 'the session that held it has ended';

  /** `cleanUp` runs at the end of each lock, before another command can take it. It must not fail. */
  constructor(cleanUp: () => Promise<void>) {
    this.cleanUp = cleanUp;
  }

  /** `overrides`: the commands that lose their lock to this one. Errors: LOCK_UNUSABLE, VM_LOCKED. */
  take(file: LockFile, holder: Holder, overrides: readonly string[]): LockReply {
    if (this.held?.id === holder.id) return { state: 'taken' };
    if (!file.hasCluster) return { state: 'absent' };
    const lock = this.held === null ? file.take(holder) : null;
    if (lock === null) {
      const other = file.record?.holder ?? null;
      // As an error it excludes this host alone.
      if (file.isStuck)
        throw new FalconError(
          'VM_LOCKED',
          `a step of ${holderText(other)} hangs on ${hostname()}; check its storage`,
        );
      if (other !== null && overrides.includes(other.command)) file.revoke(holder);
      return { state: 'held', holder: other };
    }
    const watch = setInterval(() => this.check(), bounds.lockCheckMs);
    this.held = { id: holder.id, file, lock, steps: new Set(), watch, silentChecks: 0 };
    return { state: 'taken' };
  }

  /** Errors: LOCK_LOST. */
  require(id: unknown): Held {
    this.endIfBroken();
    if (this.held === null || this.held.id !== id) throw new FalconError('LOCK_LOST', this.whyEnded);
    this.held.silentChecks = 0;
    return this.held;
  }

  /** Errors: LOCK_LOST, those of `step`. */
  async guard<Result>(id: unknown, step: () => Promise<Result>): Promise<Result> {
    const { steps } = this.require(id);
    const running = step();
    steps.add(running);
    return running.finally(() => steps.delete(running));
  }

  /** Resolves when another command can take the lock. */
  end(why: string): Promise<void> {
    const { held } = this;
    if (held === null) return this.ending;
    [this.held, this.whyEnded] = [null, why];
    clearInterval(held.watch);
    return (this.ending = Promise.allSettled(held.steps)
      .then(this.cleanUp)
      .finally(() => held.lock.release()));
  }

  private check(): void {
    const { lockCheckMs, lockSilenceMs } = bounds;
    if (++this.held!.silentChecks * lockCheckMs < lockSilenceMs) this.endIfBroken();
    else void this.end(`this command was silent for ${lockSilenceMs / 1000} s`);
  }

  private endIfBroken(): void {
    const brokenBy = this.held?.file.record?.brokenBy;
    if (brokenBy !== undefined) void this.end(`${holderText(brokenBy)} has broken it`);
  }
}

/** For a step that belongs to no command's lock, such as an order of a fleet's manager. Errors: VM_LOCKED, those of `step`. */
export async function whileLocked<Result>(
  file: LockFile,
  name: string,
  step: () => Promise<Result>,
): Promise<Result> {
  if (!file.hasCluster) return step();
  let lock;
  try {
    lock = file.take(newHolder(name));
  } catch (error) {
    // No other command can have it either.
    if (asFalconError(error).code === 'LOCK_UNUSABLE') return step();
    throw error;
  }
  if (lock === null) throw lockedError(file.directory, file.record?.holder ?? null);
  return step().finally(() => lock.release());
}

export function lockedError(directory: string, holder: Holder | null): FalconError {
  return new FalconError('VM_LOCKED', lockedText(directory, holder));
}

export function lockedText(directory: string, holder: Holder | null): string {
  return `${holderText(holder)} holds the lock; if it hangs, break that with: ${falconCommand('unlock', directory)}`;
}
