/** A guest that boots in a moment: its boot sector counts the boots in the disk's second sector, and halts. */
import { readFileSync, writeFileSync } from 'node:fs';

import { mebibyte } from '../../src/lib/disks.js';
import { waitUntil } from '../../src/lib/time.js';

const sectorBytes = 512;
const code = [
  '31c0 8ed8 8ec0', // ds = es = 0
  'bb007e b90200 b600', // buffer 0x7e00; cylinder 0, sector 2, head 0
  'b80102 cd13', // read one sector
  'fe07', // increment its first byte
  'b80103 cd13', // write it back
  'f4 ebfd', // halt
];

/** The same code for a CD-ROM, from which it counts on the first disk. */
export function cdromBootCounter(): Buffer {
  return Buffer.from(['b280', ...code].join('').replaceAll(' ', ''), 'hex');
}

export function writeBootCounter(path: string): string {
  const disk = Buffer.alloc(4 * mebibyte);
  disk.write(code.join('').replaceAll(' ', ''), 'hex');
  disk.writeUInt16LE(0xaa55, sectorBytes - 2);
  writeFileSync(path, disk);
  return path;
}

/** Waits until the raw image has counted at least `boots`, and returns its count. */
export async function bootsOn(image: string, boots: number): Promise<number> {
  const counted = (): number => readFileSync(image)[sectorBytes]!;
  await waitUntil(() => counted() >= boots, { timeoutMs: 120_000, everyMs: 200 });
  return counted();
}
