/** Turns a backup stream into files, which get their names only when all are complete. */
import { copyFileSync, existsSync, linkSync, rmSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';
import { PassThrough, type Readable, type Writable } from 'node:stream';

import { BackupStaging } from '../../adapters/archive/archive-staging.js';
import { receiveBackup, type StreamHead } from '../../adapters/archive/archive-stream.js';
import type { DeltaSource } from '../../adapters/archive/delta-reference.js';
import { asArchiveError } from '../../adapters/archive/disk-archive.js';
import { type ImageWriter, type qcow2Writer, rawWriter } from '../../adapters/archive/image-writer.js';
import {
  type BackupDescription,
  type BackupManifest,
  checkDescription,
  type Consistency,
  historySuffix,
  type ImageFormat,
  partsOf,
} from '../../api/archive/manifest.js';
import { bounds } from '../../lib/bounds.js';
import { FalconError } from '../../lib/errors.js';
import { onExit } from '../../lib/on-exit.js';
import { formatBytes } from '../../lib/units.js';
import { freeTargets, type PointFields, writeManifest } from './archive-files.js';
import type { Digests } from './digests.js';
import { type Check, checkOfFile, readChecks, updateChecks } from './point-records.js';
import { freeBytes } from './repository-directory.js';
import type { Work } from './work.js';

export interface Destination {
  readonly format: ImageFormat;
  readonly openImage: typeof qcow2Writer;
  /** The path of the first image. */
  fileOf(description: BackupDescription): string;
  /**
   * Present in a repository, whose streams end with the disks' history. `newest`: the point that was offered
   * to the sender.
   */
  readonly repository?: {
    readonly newest: {
      readonly file: string;
      readonly manifest: BackupManifest;
      readonly onUnreadable: () => void;
    } | null;
    readonly deltas: DeltaSource;
    /** Replaces the time that the sender states. */
    readonly createdAt?: () => string;
    fieldsOf(file: string): PointFields;
    /** Its error discards the point. */
    beforePublishing(): void;
  };
}

export interface Stored {
  /** The disks first. */
  readonly files: readonly string[];
  readonly node: string;
  readonly consistency: Consistency;
  readonly crashReason: string | null;
  readonly incremental: boolean;
  /** Of the disks; null: the sender's release does not report it. */
  readonly readBytes: number | null;
}

/** Errors: BACKUP_REFUSED, BACKUP_FAILED, NOT_PRIVATE, those of the stream and of `work`; no file is left then. */
export async function storeArchive(
  stream: AsyncIterable<Buffer>,
  destination: Destination,
  work: Work,
): Promise<Stored> {
  let arrival = null as Arrival | null;
  using _ = onExit(() => arrival?.staging.close());
  try {
    await receiveBackup(work.throttle(stream), {
      deltas: destination.repository?.deltas,
      begin: (head) => (arrival = new Arrival(head, destination)),
      open: (file, bytes) => arrival!.open(file, bytes),
      onProgress(bytes) {
        arrival!.requireReserve();
        work.onProgress('copying', bytes, arrival!.head.readBytes);
      },
    });
    return await arrival!.complete(work);
  } catch (error) {
    throw asArchiveError(error);
  }
}

/** Runs both ends of a stream. Errors: that of the end which failed first. */
export async function pump<Result>(
  send: (sink: Writable) => Promise<void>,
  receive: (stream: Readable) => Promise<Result>,
): Promise<Result> {
  const stream = new PassThrough().on('error', () => undefined);
  const failures: unknown[] = [];
  const fail = (error: unknown): null => {
    failures.push(error);
    stream.destroy();
    return null;
  };
  const [, result] = await Promise.all([
    send(stream).then(() => stream.end(), fail),
    receive(stream).catch(fail),
  ]);
  if (result === null) throw failures[0];
  return result;
}

class Arrival {
  readonly head: StreamHead;
  readonly staging: BackupStaging;
  private readonly destination: Destination;
  private readonly description: BackupDescription;
  private readonly targets: readonly string[];
  private isBesideReplicas: boolean | undefined;

  constructor(head: StreamHead, destination: Destination) {
    const { repository } = destination;
    this.head = head;
    this.destination = destination;
    const stated = checkDescription(head.description);
    this.description = { ...stated, createdAt: repository?.createdAt?.() ?? stated.createdAt };
    const file = destination.fileOf(this.description);
    const own = freeTargets(file, this.description.vm);
    this.targets = repository === undefined ? own : own.toSpliced(-1, 0, `${file}${historySuffix}`);
    const needsPoint = head.incremental === true || (head.kept ?? []).length > 0;
    if (this.targets.length !== head.sizes.length + 1 || (needsPoint && repository?.newest == null))
      throw new Error('the stream has other files than were asked for');
    this.staging = new BackupStaging(this.targets);
  }

  private get parent(): string | null {
    return this.head.incremental === true ? basename(this.destination.repository!.newest!.file) : null;
  }

  /** A repository in a VM's directory shares a volume with replicas, and must not fill it. Errors: BACKUP_FAILED. */
  requireReserve(): void {
    const parent = dirname(dirname(this.targets[0]!));
    this.isBesideReplicas ??=
      this.destination.repository !== undefined && existsSync(join(parent, 'falcon.json'));
    if (!this.isBesideReplicas || freeBytes(parent) >= bounds.ownRepositoryReserveBytes) return;
    throw new FalconError(
      'BACKUP_FAILED',
      `less than ${formatBytes(bounds.ownRepositoryReserveBytes)} is free in ${parent}; remove points, or choose another place with --repository`,
    );
  }

  open(file: number, bytes: number): Promise<ImageWriter> {
    const [path, part] = [this.staging.images[file]!, partsOf(this.description.vm)[file]];
    if (part?.role !== 'disk' || this.destination.format === 'raw') return rawWriter(path, bytes);
    const newest = this.parent === null ? null : this.destination.repository!.newest!;
    const backing = newest && { path: `${newest.file}${part.suffix}`, onUnreadable: newest.onUnreadable };
    return this.destination.openImage(path, bytes, backing);
  }

  async complete(work: Work): Promise<Stored> {
    const { head, description, staging, targets, parent } = this;
    const { format, repository } = this.destination;
    const options = {
      ...{ to: targets[0]!, format, kept: new Map(head.kept?.map((index) => [index, this.keep(index)])) },
      ...(parent !== null && { parent }),
      ...(repository !== undefined && {
        history: staging.images.at(-2)!,
        point: repository.fieldsOf(targets[0]!),
      }),
    };
    const digests = await writeManifest(options, description, staging.images, work);
    repository?.beforePublishing();
    await staging.publish();
    if (repository !== undefined) this.recordChecks(digests);
    const { node, consistency = 'crash', crashReason = null } = description;
    return {
      files: targets,
      node,
      consistency,
      crashReason,
      incremental: parent !== null,
      readBytes: head.readBytes ?? null,
    };
  }

  /** A file that is shared with the newest point keeps its record. */
  private recordChecks(digests: ReadonlyMap<string, Digests>): void {
    const { newest } = this.destination.repository!;
    const inherited = newest === null ? {} : readChecks(newest.file);
    const checks = partsOf(this.description.vm).flatMap(({ suffix }, index): [string, Check][] => {
      const [own, kept] = [digests.get(this.staging.images[index]!), inherited[suffix]];
      const check = own === undefined ? kept : checkOfFile(this.targets[index]!, own);
      return check === undefined ? [] : [[suffix, check]];
    });
    updateChecks(this.targets[0]!, Object.fromEntries(checks));
  }

  /** Takes a file of the newest point, and returns its checksum. */
  private keep(index: number): string {
    const { file, manifest } = this.destination.repository!.newest!;
    const part = partsOf(this.description.vm)[index];
    const known = manifest.files.find(({ suffix }) => suffix === part?.suffix);
    if (known === undefined || part?.role === 'disk')
      throw new Error('the stream refers to a file that no point has');
    const [from, to] = [`${file}${known.suffix}`, this.staging.images[index]!];
    rmSync(to);
    try {
      linkSync(from, to);
    } catch {
      copyFileSync(from, to);
    }
    return known.sha256;
  }
}
