/** Small disks for the tests of import. */
import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';

import { mebibyte } from '../../src/lib/disks.js';

const sector = 512;

/** Random content behind an MBR with boot code, and one partition up to the end. */
export function biosDisk(bytes = 3 * mebibyte): Buffer {
  const disk = randomBytes(bytes)
    .fill(0x90, 0, 440)
    .fill(0, 440, 64 * 1024);
  disk.writeUInt8(0x83, 450);
  disk.writeUInt32LE(2048, 454);
  disk.writeUInt32LE(Math.floor(bytes / sector) - 2048, 458);
  disk.writeUInt16BE(0x55aa, 510);
  return disk;
}

/** A GPT without boot code. Its EFI system partition has a directory entry for `loader`, such as `BOOTX64 EFI`. */
export function uefiDisk(loader: string): Buffer {
  const disk = Buffer.alloc(2 * mebibyte);
  disk.writeUInt8(0xee, 450);
  disk.writeUInt16BE(0x55aa, 510);
  disk.write('EFI PART', sector);
  disk.writeBigUInt64LE(2n, sector + 72);
  disk.writeUInt32LE(128, sector + 80);
  disk.writeUInt32LE(128, sector + 84);
  disk.write('28732ac11ff8d211ba4b00a0c93ec93b', 2 * sector, 'hex');
  disk.writeBigUInt64LE(2048n, 2 * sector + 32);
  disk.writeBigUInt64LE(4000n, 2 * sector + 40);
  disk.write(loader, mebibyte + 20_480);
  return disk;
}

/** Runs a shell script in `folder`, and stops at its first error. */
export function shell(folder: string, script: string): string {
  return execFileSync('bash', ['-euo', 'pipefail', '-c', script], { cwd: folder, encoding: 'utf8' });
}
