/** Replaces src/adapters/disks/disk-update.ts with the images of the model. */
import type { DiskHistory, PageWrite, SettledDisks } from '../../../../src/adapters/disks/disk-update.js';
import { unknownHistory } from '../../../../src/guest/disk-changes.js';
import { mebibyte, type DiskPlace } from '../../../../src/lib/disks.js';
import type { Machine } from '../machine.js';
import { Site } from '../site.js';

export * from '../../../../src/adapters/disks/disk-update.js';

function machineOf(directory: string): Machine {
  return Site.current.machines.find((one) => directory.startsWith(`${one.directory}/`))!;
}

/** As the real one, it revokes the disks if it is shown images that are not the member's. */
export function settleDisks(directory: string, disks: readonly DiskPlace[]): Promise<SettledDisks> {
  const machine = machineOf(directory);
  if (disks[0]!.path !== machine.imagePath) machine.images.delete(machine.imagePath);
  const history = machine.images.has(disks[0]!.path)
    ? unknownHistory(disks.map(({ bytes }) => bytes / mebibyte))
    : null;
  return Promise.resolve({ history, isBlank: false });
}

export function requireUpdateRoom(): void {}

export class DiskUpdate {
  private readonly machine: Machine;
  private readonly path: string;
  private staged = NaN;

  constructor(directory: string, disks: readonly DiskPlace[]) {
    this.machine = machineOf(directory);
    this.path = disks[0]!.path;
  }

  static begin(directory: string, disks: readonly DiskPlace[]): Promise<DiskUpdate> {
    return Promise.resolve(new DiskUpdate(directory, disks));
  }

  write(_disk: number, [write]: readonly PageWrite[]): void {
    if (write !== undefined && 'content' in write) this.staged = Buffer.from(write.content).readDoubleLE();
  }

  async commit({ lineage }: DiskHistory): Promise<void> {
    await this.machine.write(100);
    this.machine.images.set(this.path, this.staged);
    Site.current.engine.newest = this.staged;
    for (const machine of Site.current.machines) machine.branches.push(...lineage.map(([id]) => id));
  }

  close(): void {}
}
