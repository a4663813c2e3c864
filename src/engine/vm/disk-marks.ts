/**
 * Updates the disk generations for `falcon backup` (src/guest/disk-changes.ts), while the guest runs or the
 * VM is off.
 */
import type { DiskGenerations } from '../../guest/generations.js';
import { FalconError } from '../../lib/errors.js';
import type { GuestRunner } from '../../ports/guest.js';
import type { Branch, DiskHistory } from '../../wire/disk-history.js';
import type { GuestKeeper } from './guest-keeper.js';
import type { GuestQueue } from './guest-queue.js';

export interface DiskMarksPorts {
  readonly keeper: Pick<GuestKeeper, 'state' | 'has'>;
  readonly queue: Pick<GuestQueue, 'generations' | 'stream' | 'enqueue' | 'collect'>;
  /** Returns a random id for a new branch of generations. */
  branchId(): number;
}

export class DiskMarks {
  private readonly ports: DiskMarksPorts;

  constructor(ports: DiskMarksPorts) {
    this.ports = ports;
  }

  /**
   * Returns the disks' past generations. A primary (`leads`) first adds a generation for their current
   * contents. Errors: GUEST_WRONG_STATE, QMP_FAILED.
   */
  mark(leads: boolean): Promise<readonly Branch[]> {
    return this.inQueue(async (guest, generations) => {
      if (!leads) return generations.lineage;
      await this.collect(guest);
      generations.advance(this.ports.branchId());
      // Collect again: the checkpoint stream reports an extent only once between two collections, even if a
      // new generation has begun.
      await this.collect(guest);
      return generations.lineage;
    });
  }

  /**
   * Returns the disks' history, including every write that the guest has completed. Errors:
   * GUEST_WRONG_STATE, QMP_FAILED.
   */
  history(since: number): Promise<DiskHistory> {
    return this.inQueue(async (guest, generations) => {
      await this.collect(guest);
      return generations.export(since);
    });
  }

  private async collect(guest: GuestRunner): Promise<void> {
    const { keeper, queue } = this.ports;
    if (keeper.state.phase === 'absent') return;
    await queue.collect(guest, 0);
    await queue.stream.flush();
  }

  /** Errors: GUEST_WRONG_STATE, QMP_FAILED. */
  private inQueue<T>(work: (guest: GuestRunner, generations: DiskGenerations) => Promise<T>): Promise<T> {
    const { keeper, queue } = this.ports;
    const { generations } = queue;
    if (generations === null)
      return Promise.reject(new FalconError('GUEST_WRONG_STATE', 'there are no disks here'));
    const checked = async (guest: GuestRunner): Promise<T> => {
      const { phase } = keeper.state;
      if ((phase !== 'running' && phase !== 'absent') || keeper.has('passive'))
        throw new FalconError('GUEST_WRONG_STATE', 'the guest here neither runs nor is off');
      return await work(guest, generations);
    };
    return new Promise((resolve, reject) => queue.enqueue((guest) => checked(guest).then(resolve, reject)));
  }
}
