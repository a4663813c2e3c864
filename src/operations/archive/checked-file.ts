/** An open file of a point, whose parts (digests.ts) are verified once each, when they are first needed. */
import { lstatSync, type Stats, statSync } from 'node:fs';
import { basename } from 'node:path';

import type { Range } from '../../adapters/archive/archive-filter.js';
import type { Advance } from '../../adapters/archive/qcow2-chain.js';
import type { ChainImage, ImageGuard } from '../../adapters/archive/qcow2-disk.js';
import { field, Qcow2Layer } from '../../adapters/archive/qcow2-layer.js';
import { FalconError } from '../../lib/errors.js';
import { checksumFault, sizeFault } from './archive-files.js';
import type { PointFile } from './catalog.js';
import { markDamaged } from './damage-markers.js';
import { type Contents, digestsOf, partDigest, partRanges, unlessUnreadable } from './digests.js';
import { type Check, unrecordedWarning } from './point-records.js';
import type { Context } from './verifier.js';

export class CheckedFile implements ImageGuard {
  readonly file: PointFile;
  /** Leads to the open file. */
  readonly source: string;
  private readonly contents: Contents;
  private readonly status: Stats;
  private readonly check: Check | null;
  private readonly context: Context;
  private readonly parts: readonly Range[];
  private readonly verified = new Set<number>();
  private readonly advance: Advance;

  /** `source`: null if it is missing. `check`: without one the whole file is read. Errors: BACKUP_INVALID. */
  constructor(file: PointFile, source: string | null, check: Check | null, context: Context) {
    const status = source === null ? null : statSync(source);
    const fault = sizeFault(file, status);
    if (fault !== null) throw new FalconError('BACKUP_INVALID', fault);
    this.file = file;
    this.source = source!;
    this.status = status!;
    this.contents = { ...file, path: source! };
    this.check = check;
    this.context = context;
    this.parts = partRanges(file.bytes);
    this.advance = context.work.step(`verifying ${basename(file.path)}`);
  }

  /** Damage is recorded in the repository. Errors: BACKUP_INVALID, INTERRUPTED. */
  async verify({ start, length }: Range): Promise<void> {
    const partBytes = this.parts[0]?.length ?? 1;
    const end = Math.min(Math.ceil((start + length) / partBytes), this.parts.length);
    for (let part = Math.floor(start / partBytes); part < end; part++) {
      if (this.verified.has(part)) continue;
      const digest =
        this.check && (await unlessUnreadable(partDigest(this.contents, this.parts[part]!, this.advance)));
      // The record itself may be what is damaged.
      if (digest === null || digest !== this.check?.parts[part]) return this.verifyWhole();
      this.verified.add(part);
    }
  }

  /** After a read, for which the earlier verification must still hold. Errors: BACKUP_INVALID. */
  requireUnchanged(): void {
    if (statSync(this.source).mtimeMs !== this.status.mtimeMs)
      throw new FalconError('BACKUP_INVALID', `${this.file.path} was changed while it was read`);
  }

  private async verifyWhole(): Promise<void> {
    const { path, sha256 } = this.file;
    const digests = await unlessUnreadable(digestsOf(this.contents, this.advance));
    if (digests?.sha256 === sha256) return this.parts.forEach((_range, part) => this.verified.add(part));
    this.requireUnchanged();
    // Pruning may have given the name to a merged image since.
    const hasItsName = lstatSync(path, { throwIfNoEntry: false })?.ino === this.status.ino;
    if (hasItsName && !markDamaged([path])) this.context.warn(unrecordedWarning(path));
    throw new FalconError('BACKUP_INVALID', checksumFault(this.file));
  }
}

/** An image of which only what is read gets verified. */
export function checkedImage(file: CheckedFile): ChainImage {
  const open = async (): Promise<Qcow2Layer> => {
    await file.verify({ start: 0, length: field.end });
    const layer = new Qcow2Layer(file.source, { name: file.file.path });
    try {
      await file.verify(layer.l1Range);
      return layer;
    } catch (error) {
      layer.close();
      throw error;
    }
  };
  return { open, guard: file };
}
