/** File systems of their own for the hosts of a cluster on this machine, so that one can hang, fill up or lose its power. */
import { execFileSync, spawnSync } from 'node:child_process';
import {
  chmodSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  renameSync,
  rmdirSync,
  rmSync,
  statfsSync,
  statSync,
  truncateSync,
  writeFileSync,
} from 'node:fs';
import { dirname, join } from 'node:path';

import type { Repair } from './gray-faults.js';

/** Sparse. */
const volumeBytes = 8 * 2 ** 30;
const blockBytes = 4096;

/** null: volumes can be made here. */
export function whyNoVolumes(): string | null {
  return spawnSync('losetup', ['--find']).status === 0 ? null : 'there are no loop devices';
}

export function isVolume(path: string): boolean {
  const device = statSync(path, { throwIfNoEntry: false })?.dev;
  return device !== undefined && device !== statSync(dirname(path)).dev;
}

/** Mounts a new ext4 with the directory's contents over it. Its image is made below `store`, and returned. */
export function mountVolume(path: string, store: string, bytes = volumeBytes): string {
  mkdirSync(path, { recursive: true, mode: 0o700 });
  const image = join(mkdtempSync(join(store, 'volume-')), 'image');
  writeFileSync(image, '');
  truncateSync(image, bytes);
  // Without blocks that are reserved for root, which everything here runs as.
  execFileSync('mkfs.ext4', ['-q', '-m', '0', '-b', String(blockBytes), '-d', path, image]);
  mountImage(image, path);
  chmodSync(path, 0o700);
  rmdirSync(join(path, 'lost+found'));
  return image;
}

function mountImage(image: string, path: string): void {
  execFileSync('mount', ['-o', 'loop,noinit_itable', image, path]);
}

/** Wherever below `directory` they have been renamed to. */
export function unmountVolumes(directory: string): void {
  const paths = readFileSync('/proc/self/mounts', 'utf8')
    .split('\n')
    .map((line) => line.split(' ')[1] ?? '')
    .map((path) =>
      path.replace(/\\(\d{3})/g, (_all, octal: string) => String.fromCharCode(parseInt(octal, 8))),
    );
  for (const path of paths.filter((one) => one.startsWith(`${directory}/`)).reverse()) {
    spawnSync('fsfreeze', ['--unfreeze', path]);
    execFileSync('umount', ['--lazy', path]);
  }
}

/** No write completes until the repair. */
export function freezeVolume(path: string): Repair {
  execFileSync('fsfreeze', ['--freeze', ownVolume(path)]);
  return () => void execFileSync('fsfreeze', ['--unfreeze', path]);
}

export function fillVolume(path: string): Repair {
  const filler = join(ownVolume(path), 'filler');
  const { blocks } = statfsSync(path);
  // It fails, and keeps what it got.
  spawnSync('fallocate', ['--length', String(blocks * blockBytes), filler]);
  return () => rmSync(filler);
}

/** EXT4_IOC_SHUTDOWN with EXT4_GOING_FLAGS_NOLOGFLUSH. */
const shutDown =
  'open my $d, "<", shift or die $!; my $flags = pack "L", 2; ioctl $d, 0x8004587D, $flags or die $!';

/**
 * Whatever is only in the page cache is lost, as in a power cut. The volume is unmounted; the repair mounts what is left.
 * No process may run that uses it.
 */
export function cutVolumePower(path: string, image: string): Repair {
  execFileSync('perl', ['-e', shutDown, ownVolume(path)]);
  // Another mount namespace may keep the old file system, and with it the loop device of its image.
  const left = `${image}.left`;
  execFileSync('cp', ['--sparse=always', image, left]);
  execFileSync('umount', ['--lazy', path]);
  renameSync(left, image);
  return () => mountImage(image, path);
}

/** Keeps a fault off the machine's own file systems. */
function ownVolume(path: string): string {
  if (!isVolume(path)) throw new Error(`${path} has no file system of its own`);
  return path;
}
