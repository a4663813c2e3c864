/**
 * The guest of a daemon whose predecessor has left a QEMU that does not respond. That QEMU holds the taps, so this
 * daemon can run no other. It takes part in the cluster all the same, so that no member boots the VM in place of what
 * may be its last guest. It restarts once that QEMU responds or is gone.
 */
import { closeSync } from 'node:fs';

import { bounds } from '../../lib/bounds.js';
import { FalconError } from '../../lib/errors.js';
import { endGuestProcesses, findQemu } from '../../lib/guest-processes.js';
import { type OrphanPlace, takeOrphan } from './orphan.js';
import { QemuGuest, type QemuOptions } from './qemu.js';

export interface SilentOptions extends OrphanPlace {
  readonly node: string;
  readonly why: string;
  readonly restart: () => void;
}

export class SilentGuest extends QemuGuest {
  private readonly silent: SilentOptions;
  private isLeft = false;

  constructor(options: QemuOptions, silent: SilentOptions) {
    super(options);
    this.silent = silent;
    this.survival.orphan = { mark: 'unknown' };
    // Each attempt to adopt it notices if it is gone.
    this.survival.watch = () => undefined;
    this.survival.adopt = async () => {
      await this.look();
      return { type: 'blocked', detail: silent.why };
    };
  }

  override get pid(): number | null {
    return findQemu(this.silent)[0]?.pid ?? null;
  }

  override leaveToNextDaemon(): void {
    this.isLeft = true;
  }

  override async stop(): Promise<void> {
    if (this.isLeft) return;
    await endGuestProcesses(this.silent, this.silent.node);
    this.silent.restart();
  }

  override start(): Promise<never> {
    return this.prepare();
  }

  override async prepare(): Promise<never> {
    await this.stop();
    throw new FalconError('GUEST_WRONG_STATE', 'the replica restarts first');
  }

  /** That QEMU may still write to the disks, so the next start examines them as after a crash. */
  override close(): Promise<boolean> {
    return Promise.resolve(false);
  }

  private async look(): Promise<void> {
    const found = await takeOrphan(this.silent, bounds.orphanAnswerMs);
    if (found !== null && 'why' in found) return;
    if (found !== null)
      for (const fd of [...Object.values(found.fds), ...found.taps, ...found.links]) closeSync(fd);
    this.silent.restart();
  }
}
