// A primary and a backup under KVM. Checkpoints use the commands that falcond uses, in its order.
import type { Test } from '../qemu/host.js';
import { copyPages, differingPages } from '../qemu/pages.js';
import { type PairQemu, ProbeGuest, RAM_BYTES } from './probe-guest.js';

/** The clock that `falcon-advance-clock` goes by. */
export function hostMs(): number {
  return Number(process.hrtime.bigint()) / 1e6;
}

export interface CheckpointOptions {
  /** The backup's clock is set ahead by so much. */
  readonly leadMs?: number;
  /** These run while both guests are paused. */
  readonly beforeLoad?: () => Promise<void>;
  readonly afterLoad?: () => Promise<void>;
}

export class Pair {
  readonly primary: ProbeGuest;
  readonly backup: ProbeGuest;

  constructor(t: Test, initrd: string, qemu?: PairQemu, backupPreload?: string) {
    this.primary = new ProbeGuest(t, initrd, { binary: qemu?.primary });
    this.backup = new ProbeGuest(t, initrd, { binary: qemu?.backup, preload: backupPreload });
  }

  /** Boots the primary and makes the initial sync. */
  async start(): Promise<void> {
    const { primary, backup } = this;
    await primary.boot();
    for (const { qmp } of [primary, backup]) await qmp.execute('falcon-dirty-start');
    await this.checkpoint({
      beforeLoad: async () => copyPages(primary.ramPath, backup.ramPath, this.differing()),
    });
  }

  differing(): number[] {
    return differingPages(this.primary.ramPath, this.backup.ramPath, RAM_BYTES);
  }

  /** Copies only what the two dirty logs report. The primary stopped at some moment within the first `stopMs`. */
  async checkpoint(
    options: CheckpointOptions = {},
  ): Promise<{ pages: number; pauseMs: number; stopMs: number }> {
    const { primary, backup } = this;
    await backup.qmp.execute('stop');
    const began = hostMs();
    await primary.qmp.execute('stop');
    const stopMs = hostMs() - began;
    const pages = new Set([...(await primary.collect()), ...(await backup.collect())]);
    await primary.qmp.execute('falcon-save-state', { path: primary.statePath });
    copyPages(primary.ramPath, backup.ramPath, [...pages]);
    await options.beforeLoad?.();
    await backup.qmp.execute('falcon-load-state', { path: primary.statePath });
    await options.afterLoad?.();
    await primary.resume();
    const pauseMs = hostMs() - began;
    await backup.resume(began - (options.leadMs ?? 0));
    return { pages: pages.size, pauseMs, stopMs };
  }
}
