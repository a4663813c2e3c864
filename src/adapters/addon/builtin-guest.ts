/** The guest of `vm: none`: the service inside the data plane, ready as soon as its rings are. */
import { writeFileSync } from 'node:fs';
import { setImmediate as nextTurn } from 'node:timers/promises';

import { FalconError } from '../../lib/errors.js';
import type { GuestCallbacks, GuestRunner } from '../../ports/guest.js';

/**
 * It has no guest memory and runs only on delivered input, so a state transfer moves no pages, only what the
 * data plane captures.
 */
export class BuiltinGuest implements GuestRunner {
  readonly pid = null;
  readonly ramPath = null;
  readonly ramBytes = 0;
  readonly disks = [];
  private callbacks: GuestCallbacks | null = null;

  start(callbacks: GuestCallbacks): Promise<void> {
    this.callbacks = callbacks;
    callbacks.onEmpty();
    setImmediate(() => callbacks.onReady());
    return Promise.resolve();
  }

  stop(): Promise<void> {
    return Promise.resolve();
  }

  ping(): Promise<void> {
    return Promise.resolve();
  }

  freeze(): Promise<void> {
    return nextTurn();
  }

  quiesce(): Promise<void> {
    return nextTurn();
  }

  async powerButton(): Promise<void> {
    await nextTurn();
    this.callbacks?.onHalt?.('poweroff');
  }

  throttle(): Promise<void> {
    return nextTurn();
  }

  growDisk(): Promise<never> {
    return Promise.reject(new FalconError('DISK_FAILED', 'the built-in service has no disks'));
  }

  setFreezeOnMemoryError(): Promise<void> {
    return nextTurn();
  }

  dump(): Promise<string> {
    return Promise.reject(
      new FalconError('GUEST_WRONG_STATE', 'the built-in service has no memory of its own'),
    );
  }

  prepare(callbacks: GuestCallbacks): Promise<void> {
    this.callbacks = callbacks;
    callbacks.onEmpty();
    return nextTurn();
  }

  pause(): Promise<void> {
    return nextTurn();
  }

  resume(): Promise<void> {
    return nextTurn();
  }

  dirtyStart(): Promise<void> {
    return nextTurn();
  }

  dirtyStop(): Promise<void> {
    return nextTurn();
  }

  dirtyCollect(path: string): Promise<{ pages: number }> {
    return this.emptyFile(path, { pages: 0 });
  }

  saveState(path: string): Promise<{ bytes: number }> {
    return this.emptyFile(path, { bytes: 0 });
  }

  loadState(): Promise<{ bytes: number }> {
    return nextTurn({ bytes: 0 });
  }

  testState(): Promise<void> {
    return Promise.resolve();
  }

  restartRings(): Promise<void> {
    return nextTurn();
  }

  private async emptyFile<T>(path: string, result: T): Promise<T> {
    writeFileSync(path, '', { mode: 0o600 });
    await nextTurn();
    return result;
  }
}
