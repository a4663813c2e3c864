/** Verifies the files of a repository, and records what it finds. No backup builds on a file that is marked as damaged. */
import { basename, join } from 'node:path';

import { bounds } from '../../lib/bounds.js';
import { sizeFault } from './archive-files.js';
import type { Catalog, PointFile } from './catalog.js';
import { markDamaged } from './damage-markers.js';
import { digestsOf, partDigest, partRanges, unlessUnreadable } from './digests.js';
import {
  type Check,
  checkOfFile,
  damagedSuffix,
  tryRemove,
  unrecordedWarning,
  updateChecks,
} from './point-records.js';
import { bytesOf } from './prune-plan.js';
import type { Work } from './work.js';

export interface Context {
  readonly work: Work;
  /** A line that begins with `warning:` needs an operator. */
  readonly warn: (line: string) => void;
}

/** It reads each file once, however many points need it. */
export class Verifier {
  /** The identities of the files that it has found damaged. */
  readonly damaged = new Set<string>();
  private readonly done = new Set<string>();
  private readonly catalog: Catalog;
  private readonly context: Context;

  constructor(catalog: Catalog, context: Context) {
    this.catalog = catalog;
    this.context = context;
  }

  /** Returns whether all are intact. A file that was repaired loses its marker. */
  async verify(files: readonly PointFile[]): Promise<boolean> {
    for (const file of files) if (!this.done.has(file.identity)) await this.verifyWhole(file);
    return !files.some(({ identity }) => this.damaged.has(identity));
  }

  /** Those that something has written to since they were last read. */
  async verifyModified(files: readonly PointFile[]): Promise<void> {
    const isModified = (file: PointFile): boolean => {
      const check = this.catalog.checkOf(file);
      return check !== null && check.modifiedAt !== file.status?.mtimeMs;
    };
    await this.verify(files.filter(isModified));
  }

  /** The share of the repository that is due after `elapsedMs`, least recently verified first, and as much of the newest files. */
  async verifyDue(elapsedMs: number, minBytes: number): Promise<void> {
    const { catalog } = this;
    const needed = catalog.withBacking(catalog.listed.flatMap(({ files }) => files));
    const files = [...new Map(needed.map((file) => [file.identity, file])).values()].filter(
      (file) => catalog.faultOf(file) === null,
    );
    const share = Math.min(elapsedMs / bounds.backupVerifyEveryMs, bounds.backupVerifyShareMax);
    const budget = Math.max(share * bytesOf(files), minBytes);
    const now = Date.now();
    const lastRead = (file: PointFile): number => {
      const verifiedAt = catalog.checkOf(file)?.verifiedAt;
      const at = verifiedAt == null ? file.status!.mtimeMs : Date.parse(verifiedAt);
      return at > now + bounds.backupClockSkewMs ? 0 : at;
    };
    files.sort((a, b) => lastRead(a) - lastRead(b));
    const unverified = files.filter((file) => catalog.checkOf(file)?.verifiedAt === null).reverse();
    for (const queue of [files, unverified]) {
      let left = budget;
      for (const file of queue)
        if (left > 0 && !this.done.has(file.identity)) left -= await this.verifyParts(file, left);
    }
  }

  /** Continues where the last run has stopped. Returns how much it has read. */
  private async verifyParts(file: PointFile, budget: number): Promise<number> {
    const check = this.catalog.checkOf(file);
    if (check === null) return this.verifyWhole(file);
    this.done.add(file.identity);
    const ranges = partRanges(file.bytes);
    const advance = this.context.work.step(
      `verifying ${basename(file.path)}`,
      Math.min(file.bytes, Math.ceil(budget)),
    );
    let [next, read] = [check.partsDone, 0];
    for (; next < ranges.length && read < budget; read += ranges[next++]!.length) {
      // The record itself may be what is damaged.
      if ((await unlessUnreadable(partDigest(file, ranges[next]!, advance))) !== check.parts[next])
        return this.verifyWhole(file);
    }
    const progress =
      next < ranges.length ? { partsDone: next } : { partsDone: 0, verifiedAt: new Date().toISOString() };
    this.record(file, { ...check, ...progress });
    return read;
  }

  /** Returns how much it has read. */
  private async verifyWhole(file: PointFile): Promise<number> {
    this.done.add(file.identity);
    if (sizeFault(file, file.status) !== null) {
      // That needs no marker, and ends when the file is back.
      this.damaged.add(file.identity);
      return 0;
    }
    const advance = this.context.work.step(`verifying ${basename(file.path)}`, file.bytes);
    const digests = await unlessUnreadable(digestsOf(file, advance));
    const paths = this.catalog.linksOf(file).map(({ path }) => path);
    if (digests?.sha256 === file.sha256) {
      if (this.catalog.faultOf(file) !== null) for (const path of paths) tryRemove(`${path}${damagedSuffix}`);
      this.record(file, checkOfFile(file.path, digests, new Date().toISOString()));
    } else {
      this.damaged.add(file.identity);
      if (!markDamaged(paths)) this.context.warn(unrecordedWarning(file.path));
    }
    return file.bytes;
  }

  private record(file: PointFile, check: Check): void {
    for (const { point, suffix } of this.catalog.linksOf(file))
      updateChecks(join(this.catalog.directory, point), { [suffix]: check });
  }
}
