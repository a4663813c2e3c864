/** A model VM that starts no process and waits for no disk: its images have small, uncompressed clusters, and live on tmpfs. */
import assert from 'node:assert/strict';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';

import type { qcow2Writer } from '../../../src/adapters/archive/image-writer.js';
import { Qcow2Builder } from '../../../src/adapters/archive/qcow2-builder.js';
import type { Point } from '../../../src/operations/archive/catalog.js';
import { ModelVm } from './model-vm.js';

export const clusterBytes = 4096;
export const clusters = 32;

const smallWriter: typeof qcow2Writer = async (path, bytes, backing) => {
  const builder = new Qcow2Builder(path, { bytes, clusterBytes, backing: backing && basename(backing.path) });
  return {
    write: async (at, data) =>
      data.some(Boolean) ? builder.addPlain(at / clusterBytes, data) : builder.addZero(at / clusterBytes),
    zero: () => assert.fail('the model sends zeros as data'),
    finish: async () => builder.finish(),
    release: async () => builder.close(),
  };
};

export class SmallVm extends ModelVm {
  private writes = 0;

  constructor(t: { teardown(handler: () => void): void }) {
    const folder = mkdtempSync('/dev/shm/.falcon-test-');
    super(
      join(folder, 'repository'),
      [1, 2].map((fill) => Buffer.alloc(clusters * clusterBytes, fill)),
    );
    t.teardown(() => rmSync(folder, { recursive: true, force: true }));
    this.markBytes = clusterBytes;
    this.openImage = smallWriter;
  }

  write(disk: number, first: number, count = 1, discard = false): void {
    const range = this.disks[disk]!.subarray(first * clusterBytes, (first + count) * clusterBytes);
    range.fill(discard ? 0 : `${++this.writes} `);
  }

  /** Throws unless each point without a problem holds what was backed up. */
  check(points: readonly Point[] = this.points): void {
    const known = new Map<string, Buffer>();
    for (const point of points.filter(({ problem }) => problem === null)) {
      for (const [index, { path }] of point.disks.entries())
        assert.ok(readDisk(path, known).equals(this.disksOf(point)[index]!), `${path} differs`);
      assert.equal(readFileSync(`${point.file}.kernel`, 'utf8'), 'kernel');
      assert.equal(readFileSync(`${point.file}.initrd`, 'utf8'), `initrd ${point.manifest!.kernelAppend}`);
    }
  }
}

/** By the headers alone, and with none of Falcon's code. */
function readDisk(path: string, known: Map<string, Buffer>): Buffer {
  if (known.has(path)) return known.get(path)!;
  const image = readFileSync(path);
  const lowHalf = (at: number): number => image.readUInt32BE(at + 4);
  const backing = image.toString('utf8', lowHalf(8), lowHalf(8) + image.readUInt32BE(16));
  const disk = Buffer.alloc(clusters * clusterBytes);
  if (backing !== '') readDisk(join(dirname(path), backing), known).copy(disk);
  const table = lowHalf(lowHalf(40));
  for (let index = 0; table !== 0 && index < clusters; index++) {
    const entry = lowHalf(table + 8 * index);
    if (entry === 1) disk.fill(0, index * clusterBytes, (index + 1) * clusterBytes);
    else if (entry !== 0) image.copy(disk, index * clusterBytes, entry, entry + clusterBytes);
  }
  known.set(path, disk);
  return disk;
}
