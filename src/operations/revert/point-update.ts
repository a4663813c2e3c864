/**
 * Makes the stopped disks of members equal to a point, and transfers only the pages that differ. Reverts, the updates of a
 * standby and failbacks all use this. Each member changes atomically and gets the same new history, so the ordinary
 * resync repairs any member that was left out.
 */
import { randomInt } from 'node:crypto';

import type { PageWrite } from '../../adapters/disks/disk-update.js';
import type { Range } from '../../adapters/archive/archive-filter.js';
import type { QemuVmConfig } from '../../api/config/vm-config.js';
import {
  type DiskHistory,
  exactGeneration,
  extentsBetween,
  historyFrom,
  historyOfDisks,
  unknownHistory,
} from '../../guest/disk-changes.js';
import type { DiskLayout } from '../../guest/record.js';
import type { DiskOrigin } from '../../guest/schedule.js';
import type { DiskLink } from '../../hosts/disk-link.js';
import type { DiskState, HeldDisks } from '../../hosts/disk-session.js';
import { bounds } from '../../lib/bounds.js';
import { mebibyte } from '../../lib/disks.js';
import { asFalconError, type FalconError } from '../../lib/errors.js';
import type { PointReader } from '../archive/point-reader.js';
import type { Work } from '../archive/work.js';
import type { DiskPlan } from './disk-plan.js';

export interface Target {
  readonly name: string;
  readonly link: Pick<DiskLink, 'call'>;
  readonly held: HeldDisks;
}

/** What an update needs of a point. */
export interface Source {
  readonly read: PointReader['read'];
  readonly history: DiskHistory & DiskOrigin;
  /** When it was taken, in ms since 1970. */
  readonly at: number;
  readonly names: readonly string[];
  /** Of the disks that get it, in MiB. None is smaller than the point's. */
  readonly sizes: readonly number[];
  readonly variables: Uint8Array | null;
  /** What each member stores with these disks. */
  readonly layout: DiskLayout;
}

/** Within the safe integers, as a daemon's. */
export function newBranchId(): number {
  return randomInt(2 ** 48 - 1);
}

/** Why the point's disks cannot become those of `vm`; null: they can. */
export function whyIncompatible({ manifest: { vm: saved } }: PointReader, vm: QemuVmConfig): string | null {
  if (saved.mac !== vm.mac) return `the point is of another VM, with the MAC address ${saved.mac}`;
  if (saved.firmware !== vm.firmware)
    return `the point has the firmware ${saved.firmware}, and the VM has ${vm.firmware}`;
  return null;
}

/** Errors: those of PointReader. */
export async function sourceOf(point: PointReader, { disks, layout }: DiskPlan): Promise<Source> {
  const sizes = disks.map(({ sizeMiB }) => sizeMiB);
  return {
    read: point.read.bind(point),
    history: (await point.history()) ?? unknownHistory(sizes),
    at: Date.parse(point.manifest.createdAt),
    names: disks.map(({ name }) => name),
    sizes,
    layout,
    variables: point.manifest.vm.firmware === 'uefi' ? await point.readFile('.uefi-vars') : null,
  };
}

/** Neither damage nor its repair is a write of the guest, so generations do not show where they have struck. */
export function isSplitByDamage(
  { history, at }: Pick<Source, 'history' | 'at'>,
  { diskDamageAt = 0, readFrom }: DiskOrigin,
): boolean {
  return (history.diskDamageAt ?? 0) > diskDamageAt || diskDamageAt > at || history.readFrom !== readFrom;
}

/** For each disk of the point, where the member's may differ from it; null: anywhere. */
export function changedRanges(
  source: Pick<Source, 'history' | 'at' | 'names' | 'sizes'>,
  { history, origin, names, hasDevices }: DiskState,
): Range[][] | null {
  if (history?.sizes.length !== names.length || isSplitByDamage(source, origin)) return null;
  const origins = source.names.map((name) => names.indexOf(name));
  const own = historyOfDisks(history, origins, source.sizes);
  const grows = own.sizes.join() !== source.sizes.join();
  if (own.sizes.some((size, disk) => size > source.sizes[disk]!) || (grows && hasDevices)) return null;
  return (
    extentsBetween(source.history, own, source.sizes)?.map((runs) =>
      runs.map(([first, count]) => ({ start: first * mebibyte, length: count * mebibyte })),
    ) ?? null
  );
}

export function wholeDisks({ sizes }: Pick<Source, 'sizes'>): Range[][] {
  return sizes.map((size) => [{ start: 0, length: size * mebibyte }]);
}

/** Errors: those of DiskSession.read. */
export async function readRange(
  link: Target['link'],
  disk: string,
  { start, length }: Range,
): Promise<Buffer> {
  const { buffer, byteOffset } = await link.call('read', disk, start, length);
  return Buffer.from(buffer, byteOffset, length);
}

/** Passes on the writes that would make the disks of a member equal to the point. Returns their bytes for each disk. */
export async function compare(
  source: Source,
  { name, link, held }: Omit<Target, 'held'> & { readonly held: DiskState },
  work: Work,
  onWrites: (disk: number, writes: PageWrite[]) => Promise<void> = () => Promise.resolve(),
): Promise<number[]> {
  const ranges = changedRanges(source, held) ?? wholeDisks(source);
  const total = ranges.flat().reduce((sum, { length }) => sum + length, 0);
  const advance = work.step(`comparing the disks of ${name} with the point`, total);
  const bytes = ranges.map(() => 0);
  for (const [disk, own] of ranges.entries()) {
    // A disk that the member gains begins as zeros.
    const isNew = !held.names.includes(source.names[disk]!);
    const present = async (range: Range): Promise<Buffer> => {
      await advance(range.length);
      return readRange(link, source.names[disk]!, range);
    };
    let [batch, batchBytes] = [[] as PageWrite[], 0];
    for await (const { start: offset, length, data } of source.read(disk, own, isNew ? undefined : present)) {
      if (isNew) await advance(length);
      if (isNew && data === null) continue;
      batch.push(data === null ? { offset, zeros: length } : { offset, content: data });
      bytes[disk]! += data?.length ?? 0;
      if ((batchBytes += length) < bounds.diskUpdateBatchBytes) continue;
      await onWrites(disk, batch);
      [batch, batchBytes] = [[], 0];
    }
    if (batch.length > 0) await onWrites(disk, batch);
  }
  return bytes;
}

/** The steps are `stage`, then `commit`. A member's failure is kept in `failures`, and stops no other. */
export class PointUpdate {
  readonly failures = new Map<string, FalconError>();
  /** Of the point's data, in all. */
  transferredBytes = 0;
  private readonly source: Source;
  private readonly history: DiskHistory;

  constructor(source: Source, branchId: number) {
    this.source = source;
    this.history = historyFrom(source.history, source.sizes, branchId);
  }

  /** Changes no consistent disk. Members with equal disks share one transfer. Errors: those of PointReader. */
  async stage(targets: readonly Target[], work: Work): Promise<void> {
    const { layout } = this.source;
    await Promise.all(targets.map((target) => this.attempt(target, () => target.link.call('begin', layout))));
    const groups = new Map<string, Target[]>();
    for (const target of targets.filter(({ name }) => !this.failures.has(name))) {
      const content = `${target.held.names.join()}: ${this.contentOf(target)}`;
      groups.set(content, [...(groups.get(content) ?? []), target]);
    }
    for (const group of groups.values()) await this.stageEqual(group, work);
  }

  /** No other member changes unless `first` has. Errors: its failure. */
  async commit(first: Target | null, others: readonly Target[]): Promise<void> {
    const commit = (target: Target): Promise<boolean> =>
      this.attempt(target, () => target.link.call('commit', this.history, this.source.variables));
    if (first !== null && !(await commit(first))) throw this.failures.get(first.name)!;
    await Promise.all(others.map(commit));
  }

  private contentOf({ name, held }: Target): string {
    if (held.isBlank) return `blank ${held.history === null}`;
    const generation = changedRanges(this.source, held) && held.history && exactGeneration(held.history);
    return generation === null ? `member ${name}` : `generation ${generation}`;
  }

  private async stageEqual([first, ...others]: readonly Target[], work: Work): Promise<void> {
    if (first === undefined) return;
    const write = async (disk: number, writes: PageWrite[]): Promise<void> => {
      const steps = others.map((target) =>
        this.attempt(target, () => target.link.call('write', disk, writes)),
      );
      await first.link.call('write', disk, writes).finally(() => Promise.all(steps));
    };
    try {
      const bytes = await compare(this.source, first, work, write);
      this.transferredBytes += bytes.reduce((sum, one) => sum + one, 0);
    } catch (error) {
      if (asFalconError(error).node !== first.name) throw error;
      this.failures.set(first.name, asFalconError(error));
      // What they have staged is staged again, with the same contents.
      await this.stageEqual(
        others.filter(({ name }) => !this.failures.has(name)),
        work,
      );
    }
  }

  private async attempt({ name }: Target, step: () => Promise<unknown>): Promise<boolean> {
    if (!this.failures.has(name))
      await step().catch((error: unknown) => this.failures.set(name, asFalconError(error)));
    return !this.failures.has(name);
  }
}
