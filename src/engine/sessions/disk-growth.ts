/**
 * Grows this member's disks to the sizes in the cluster record, even if it learns of them only after a
 * restart.
 */
import type { Milliseconds } from '../../consensus/types.js';
import type { ClusterRecord } from '../../guest/record.js';
import { bounds } from '../../lib/bounds.js';
import { mebibyte } from '../../lib/disks.js';
import { messageOf } from '../../lib/errors.js';
import type { GuestQueue } from '../vm/guest-queue.js';
import type { SessionDriver } from './driver.js';
import type { EnginePorts } from '../types.js';

export interface GrowthPorts extends Pick<EnginePorts, 'guest' | 'log' | 'clock'> {
  readonly queue: Pick<GuestQueue, 'growDisk'>;
  readonly transfer: Pick<SessionDriver, 'betweenSessions'>;
}

export class DiskGrowth {
  private readonly ports: GrowthPorts;
  /** Sizes in MiB, by disk name, that a tool of the previous release has requested from this member alone. */
  private readonly asked = new Map<string, number>();
  private failed: { readonly why: string; readonly retryAt: Milliseconds } | null = null;

  constructor(ports: GrowthPorts) {
    this.ports = ports;
  }

  /** Why the last attempt failed; null: it succeeded, or there was none. */
  get failure(): string | null {
    return this.failed?.why ?? null;
  }

  has(name: string, sizeMiB: number): boolean {
    return !(this.ports.guest?.disks ?? []).some(
      (disk) => disk.name === name && disk.bytes < sizeMiB * mebibyte,
    );
  }

  growAlone(name: string, sizeMiB: number): void {
    this.asked.set(name, sizeMiB);
  }

  tick(now: Milliseconds, { disks }: ClusterRecord): void {
    const { queue, transfer, clock } = this.ports;
    const wanted = [...disks, ...[...this.asked].map(([name, sizeMiB]) => ({ name, sizeMiB }))];
    const due = wanted.find(({ name, sizeMiB }) => !this.has(name, sizeMiB));
    if (due === undefined || now < (this.failed?.retryAt ?? 0)) return;
    transfer.betweenSessions(async (guest) => {
      this.asked.delete(due.name);
      try {
        await queue.growDisk(guest, due.name, due.sizeMiB * mebibyte);
        this.failed = null;
      } catch (error) {
        this.failed = { why: messageOf(error), retryAt: clock.now() + bounds.transferFailingMs };
        this.ports.log('error', `DISK_FAILED: ${due.name} cannot grow: ${this.failed.why}`);
      }
    });
  }
}
