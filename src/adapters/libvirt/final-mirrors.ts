/**
 * Copies disks that only the domain's QEMU can read, and keeps the copies current until the guest has powered off.
 *
 * libvirt ends QEMU at the power-off, so the jobs cannot be completed or asked afterwards. But a guest's write
 * returns only once the copy has it, or QEMU has reported the job's failure. So the copies are exact if QEMU's
 * events show the power-off, and no failure before it.
 */
import type { ChildProcess } from 'node:child_process';
import { createInterface } from 'node:readline';

import { FalconError } from '../../lib/errors.js';
import { type Report, waitFor } from './migration.js';
import { awaitMirrors, type DomainDisk, mirrorId, startMirror } from './mirrors.js';
import type { Domain } from './virsh.js';

export class FinalMirrors {
  private readonly domain: Domain;
  private readonly watcher: ChildProcess;
  private events: string[] = [];

  constructor(domain: Domain, uuid: string) {
    this.domain = domain;
    this.watcher = domain.libvirt.follow(['qemu-monitor-event', '--domain', uuid, '--loop']);
    this.watcher.on('error', () => undefined);
    createInterface({ input: this.watcher.stdout! }).on('line', (line) => {
      const name = /^event (\w+) /.exec(line)?.[1];
      if (name !== undefined) this.events.push(name);
    });
  }

  /** Returns when the images, which must exist, follow their disks. Errors: MIGRATION_FAILED, QMP_FAILED, those of `report`. */
  async start(copies: readonly { disk: DomainDisk; path: string }[], report: Report): Promise<void> {
    for (const [index, { disk, path }] of copies.entries()) await startMirror(this.domain, disk, path, index);
    // virsh does not report when it has begun to listen.
    await waitFor("libvirt reports none of QEMU's events", async () => {
      if (this.events.length > 0) return true;
      for (const command of ['job-pause', 'job-resume'])
        await this.domain.execute(command, { id: mirrorId(0) });
      return false;
    });
    await awaitMirrors(this.domain, report);
    // The guest may have rebooted meanwhile.
    this.events = this.events.filter((name) => name !== 'SHUTDOWN');
  }

  /** Once the domain is off. Errors: MIGRATION_FAILED. */
  async requireExact(): Promise<void> {
    const poweredOff = (): Promise<boolean> => Promise.resolve(this.events.includes('SHUTDOWN'));
    await waitFor('QEMU has ended without a shutdown, so the copy of a disk may be incomplete', poweredOff);
    // QEMU cancels its jobs as it exits.
    const before = this.events.slice(0, this.events.lastIndexOf('SHUTDOWN'));
    if (
      this.events.includes('BLOCK_JOB_ERROR') ||
      before.some((name) => /^BLOCK_JOB_(COMPLETED|CANCELLED)$/.test(name))
    )
      throw new FalconError('MIGRATION_FAILED', 'copying a disk failed while the guest shut down');
  }

  close(): void {
    this.watcher.kill();
  }
}
