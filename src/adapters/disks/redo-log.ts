/**
 * Changes the stopped disks of a member atomically. The writes go to a redo log beside each image, and
 * `disk-update.json` commits them. While that record exists, the next process to open the disks replays the
 * logs first. So a crash leaves the old disks or the new ones. A disk that the member gains is written to a staged
 * image instead, which the same record commits, together with the member's new layout.
 */
import { createHash } from 'node:crypto';
import {
  appendFileSync,
  closeSync,
  existsSync,
  fstatSync,
  fsyncSync,
  lstatSync,
  openSync,
  readdirSync,
  readSync,
  renameSync,
  rmSync,
  statSync,
  truncateSync,
} from 'node:fs';
import { dirname, join } from 'node:path';

import type { DiskLayout } from '../../guest/record.js';
import { type DiskPlace, mebibyte, uefiVariablesName } from '../../lib/disks.js';
import { syncDirectory, writeForced } from '../../lib/forced-file.js';
import { onExit } from '../../lib/on-exit.js';
import { openFile } from '../../lib/open-file.js';
import type { UpdateRecord } from '../../state/disk-schemas.js';
import { nodeFile, readState, writeState } from '../../state/node-files.js';
import type { DiskHistory } from '../../wire/disk-history.js';
import { DiskIdentity } from './disk-identity.js';
import { type PageWrite, replayWrites } from './disk-journal.js';
import { fileId, isSameId, takeFingerprint, withImage } from './fingerprint.js';

/** What an update changes beside the contents of the disks. */
export type LayoutChange = Pick<UpdateRecord, 'staged' | 'layout'>;

/** u64 offset, u32 length, u32 1 for zeros. The data follows. */
const headerBytes = 16;
const zeros = Buffer.alloc(mebibyte);

const recordOf = (directory: string): string => nodeFile(directory, 'diskUpdate');
const logOf = ({ beside }: DiskPlace): string => `${beside}.redo`;
const stagedSuffix = '.copy.new';
const variablesOf = (directory: string): string => join(directory, uefiVariablesName);
const stagedVariablesOf = (directory: string): string => `${variablesOf(directory)}.new`;

/** Where a disk is written until the member has it. */
export function stagedImage(disk: DiskPlace): DiskPlace {
  return { ...disk, path: join(dirname(disk.beside), `${disk.name}${stagedSuffix}`) };
}

/** Errors: those of the file system. */
export function appendWrites(disk: DiskPlace, writes: readonly PageWrite[]): void {
  const parts = writes.flatMap((write) => {
    const header = Buffer.alloc(headerBytes);
    header.writeBigUInt64LE(BigInt(write.offset), 0);
    header.writeUInt32LE('content' in write ? write.content.length : write.zeros, 8);
    header.writeUInt32LE(Number('zeros' in write), 12);
    return 'content' in write ? [header, write.content] : [header];
  });
  appendFileSync(logOf(disk), Buffer.concat(parts), { mode: 0o600 });
}

/**
 * Allocates the blocks that the logs will fill, so that a full volume fails before the commit. The contents stay, but
 * the images' times change, so a record makes the next start seal them again with their `history`, and at its sizes.
 * `next`: the disks after the update.
 */
export function reserveBlocks(
  directory: string,
  disks: readonly DiskPlace[],
  history: DiskHistory,
  next: readonly DiskPlace[],
): void {
  storeRecord(directory, disks, { history, hasVariables: false }, () => null);
  for (const disk of next.filter(({ name }) => disks.some((one) => one.name === name))) {
    resize(disk, disk.bytes / mebibyte);
    if (existsSync(logOf(disk))) replayWrites(disk, possibleHoles(disk), () => undefined);
  }
}

/** The commit. `variables`: the UEFI variables; null: the VM has none. Errors: those of the file system. */
export function commitLogs(
  directory: string,
  disks: readonly DiskPlace[],
  history: DiskHistory,
  variables: Uint8Array | null,
  change: LayoutChange = {},
): void {
  if (variables !== null) writeForced(stagedVariablesOf(directory), variables, 'w');
  const written = disks.flatMap((disk) => [logOf(disk), stagedImage(disk).path]);
  for (const path of written.filter((one) => existsSync(one))) {
    withImage(path, fsyncSync);
    syncDirectory(dirname(path));
  }
  syncDirectory(directory);
  const images = disks.map((disk) =>
    change.staged?.includes(disk.name) === true ? stagedImage(disk) : disk,
  );
  storeRecord(directory, images, { history, hasVariables: variables !== null, ...change }, digestOfLog);
}

/** The member must have it before the update is finished. null: there is none. Errors: CONFIG_UNREADABLE. */
export function committedLayout(directory: string): DiskLayout | null {
  return readState(directory, 'diskUpdate')?.layout ?? null;
}

export function hasUnfinishedUpdate(directory: string): boolean {
  return existsSync(recordOf(directory));
}

/**
 * Replays what was committed, if anything, and seals the images with their new history. It is idempotent. Returns false
 * if a log is damaged: the disks are then inconsistent. `levelAt`: that of the member's note.
 * Errors: DISK_FAILED, CONFIG_UNREADABLE, those of the file system.
 */
export function finishUpdate(directory: string, disks: readonly DiskPlace[], levelAt: number): boolean {
  const record = readState(directory, 'diskUpdate');
  if (record === null) return true;
  for (const disk of disks) if (record.staged?.includes(disk.name) === true) install(disk);
  const isMoved = !isSameId(record.directory, fileId(statSync(directory, { bigint: true })));
  const kept = record.images.flatMap(({ name, id, log }, index) => {
    const disk = disks.find((one) => one.name === name && existsSync(one.path));
    return disk !== undefined && (isMoved || isSameId(takeFingerprint(disk).id, id))
      ? [{ disk, log, index }]
      : [];
  });
  if (kept.some(({ disk, log }) => log !== null && digestOfLog(disk) !== log)) return false;
  for (const { disk, log, index } of kept) {
    resize(disk, record.history.sizes[index]!);
    if (log !== null) replayWrites(disk, withHolesJoined(readLog(disk)), () => undefined);
  }
  if (record.hasVariables && existsSync(stagedVariablesOf(directory)))
    renameSync(stagedVariablesOf(directory), variablesOf(directory));
  // An image that was lost or replaced meanwhile gets no seal, so that the identity check reports it.
  if (kept.length === record.images.length) {
    const images = kept.map(({ disk }) => disk);
    new DiskIdentity(directory, images).sealNow(levelAt, record.history);
  }
  return true;
}

/** After `finishUpdate`, or for logs that were never committed. Errors: those of the file system. */
export function removeUpdate(directory: string, disks: readonly DiskPlace[]): void {
  if (hasUnfinishedUpdate(directory)) {
    rmSync(recordOf(directory));
    syncDirectory(directory);
  }
  const staged = disks.slice(0, 1).flatMap(({ beside }) => stagedIn(dirname(beside)));
  for (const path of [...disks.map(logOf), ...staged, stagedVariablesOf(directory)])
    rmSync(path, { force: true });
}

function stagedIn(folder: string): string[] {
  const names = existsSync(folder) ? readdirSync(folder) : [];
  return names.filter((name) => name.endsWith(stagedSuffix)).map((name) => join(folder, name));
}

/** An image from before the disk was removed holds data that no point may have, so it is kept as `NAME.raw.1`. */
export function keepEarlierImage({ path }: DiskPlace): void {
  const earlier = lstatSync(path, { throwIfNoEntry: false });
  if (earlier === undefined || (earlier.isFile() && earlier.blocks === 0)) return;
  let number = 1;
  while (lstatSync(`${path}.${number}`, { throwIfNoEntry: false }) !== undefined) number++;
  renameSync(path, `${path}.${number}`);
  syncDirectory(dirname(path));
}

function install(disk: DiskPlace): void {
  const [{ path }, staged] = [disk, stagedImage(disk).path];
  if (!existsSync(staged)) return;
  keepEarlierImage(disk);
  renameSync(staged, path);
  syncDirectory(dirname(path));
}

function storeRecord(
  directory: string,
  disks: readonly DiskPlace[],
  result: Omit<UpdateRecord, 'directory' | 'images'>,
  logDigest: (disk: DiskPlace) => string | null,
): void {
  const record: UpdateRecord = {
    directory: fileId(statSync(directory, { bigint: true })),
    images: disks.map((disk) => ({ name: disk.name, id: takeFingerprint(disk).id, log: logDigest(disk) })),
    ...result,
  };
  writeState(directory, 'diskUpdate', record);
}

/** A file is larger only by the zeros that an update has reserved. */
function resize({ path }: DiskPlace, sizeMiB: number): void {
  const status = statSync(path);
  if (status.isFile() && status.size !== sizeMiB * mebibyte) truncateSync(path, sizeMiB * mebibyte);
}

/** null: there is no log. */
function digestOfLog(disk: DiskPlace): string | null {
  if (!existsSync(logOf(disk))) return null;
  return withImage(logOf(disk), (file) => {
    const [hash, chunk] = [createHash('sha256'), Buffer.allocUnsafe(mebibyte)];
    for (let count = readSync(file, chunk); count > 0; count = readSync(file, chunk))
      hash.update(chunk.subarray(0, count));
    return hash.digest('hex');
  });
}

function* readLog(disk: DiskPlace): Generator<PageWrite> {
  using file = openFile(logOf(disk), 'r');
  for (let at = 0, end = fstatSync(file.fd).size; at < end;) {
    const header = readPadded(file.fd, at, headerBytes);
    const [offset, length] = [Number(header.readBigUInt64LE(0)), header.readUInt32LE(8)];
    const isZeros = header.readUInt32LE(12) === 1;
    yield isZeros
      ? { offset, zeros: length }
      : { offset, content: readPadded(file.fd, at + headerBytes, length) };
    at += headerBytes + (isZeros ? 0 : length);
  }
}

/** The image's present bytes, wherever the log has data and the image may have a hole. */
function* possibleHoles(disk: DiskPlace): Generator<PageWrite> {
  const [image, blockBytes] = [openSync(disk.path, 'r'), 4096];
  using _ = onExit(() => closeSync(image));
  for (const write of readLog(disk)) {
    if (!('content' in write)) continue;
    const present = readPadded(image, write.offset, write.content.length);
    const blocks = Array.from({ length: Math.ceil(present.length / blockBytes) }, (_, index) =>
      present.subarray(index * blockBytes, (index + 1) * blockBytes),
    );
    if (blocks.some((block) => block.equals(zeros.subarray(0, block.length))))
      yield { offset: write.offset, content: present };
  }
}

/** Punching a hole takes a process. So neighbouring ranges of zeros are joined, and short ones are written. */
export function* withHolesJoined(writes: Iterable<PageWrite>): Generator<PageWrite> {
  let hole = { offset: 0, zeros: 0 };
  const ended = (): PageWrite[] => {
    if (hole.zeros === 0) return [];
    return [hole.zeros < mebibyte ? { offset: hole.offset, content: zeros.subarray(0, hole.zeros) } : hole];
  };
  for (const write of writes) {
    if ('content' in write) yield write;
    else if (write.offset === hole.offset + hole.zeros) hole = { ...hole, zeros: hole.zeros + write.zeros };
    else {
      yield* ended();
      hole = write;
    }
  }
  yield* ended();
}

/** Beyond the file's end it reads zeros. */
export function readPadded(file: number, offset: number, length: number): Buffer {
  const bytes = Buffer.alloc(length);
  for (let done = 0, count = -1; done < length && count !== 0; done += count)
    count = readSync(file, bytes, done, length - done, offset + done);
  return bytes;
}
