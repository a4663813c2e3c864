/** The reader of qcow2 chains, with qemu-img as the oracle. */
import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';

import { Qcow2Disk } from '../../src/adapters/archive/qcow2-disk.js';
import { Qcow2Layer } from '../../src/adapters/archive/qcow2-layer.js';
import { Random } from '../../src/lib/random.js';
import { temporaryDirectory } from '../support/directory.js';
import { refusal } from '../support/refusal.js';

const clusters = 24;

function qemuImg(directory: string, ...words: string[]): void {
  execFileSync('qemu-img', words, { cwd: directory, stdio: 'pipe' });
}

/** Zeros, one repeated byte, text and noise give each kind of cluster and of zstd block. */
function rewrite(disk: Buffer, clusterBytes: number, random: Random): void {
  for (let at = 0; at < disk.length; at += clusterBytes) {
    const kinds = [0, 7, randomBytes(clusterBytes / 2).toString('hex'), randomBytes(clusterBytes)];
    const content = kinds[Math.floor(random.float() * 2 * kinds.length)];
    if (content !== undefined) disk.fill(content, at, at + clusterBytes);
  }
}

for (const clusterBytes of [512, 65_536]) {
  void t.test(`a chain with clusters of ${clusterBytes} bytes reads as qemu-img reads it`, async (t) => {
    const [directory, random] = [temporaryDirectory(t), new Random(clusterBytes)];
    // Small clusters need several L2 tables.
    const stepBytes = clusters * Math.max(clusterBytes, 4096);
    let content = Buffer.alloc(0);
    for (const [depth, compress] of [['-c'], [], ['-c']].entries()) {
      content = Buffer.concat([content], (depth + 1) * stepBytes);
      rewrite(content, clusterBytes, random);
      writeFileSync(join(directory, 'raw'), content);
      const layout = ['-o', `cluster_size=${clusterBytes},compression_type=zstd`, ...compress];
      const backing = depth === 0 ? [] : ['-B', `${depth - 1}`, '-F', 'qcow2'];
      qemuImg(directory, 'convert', '-f', 'raw', '-O', 'qcow2', ...layout, ...backing, 'raw', `${depth}`);
    }
    // Only the overlay's own clusters remain, so the others come from below.
    qemuImg(
      directory,
      'create',
      '-f',
      'qcow2',
      '-o',
      `cluster_size=${clusterBytes}`,
      '-b',
      '2',
      '-F',
      'qcow2',
      '3',
    );
    execFileSync('qemu-io', ['-c', 'write -P 9 700 70000', '-c', 'write -z 131072 65536', '3'], {
      cwd: directory,
    });
    qemuImg(directory, 'convert', '-f', 'qcow2', '-O', 'raw', '3', 'expected');
    const expected = Buffer.concat([readFileSync(join(directory, 'expected')), Buffer.alloc(stepBytes)]);

    const disk = Qcow2Disk.at(join(directory, '3'));
    t.teardown(() => disk.close());
    const whole = { start: 0, length: expected.length };
    t.ok((await disk.read(whole)).equals(expected), 'with zeros beyond its end');
    const parts = Array.from({ length: 50 }, () => ({
      start: Math.floor(random.float() * content.length),
      length: Math.floor(random.float() * 3 * clusterBytes),
    }));
    const wrong = [];
    for (const part of parts)
      if (!(await disk.read(part)).equals(expected.subarray(part.start, part.start + part.length)))
        wrong.push(part);
    t.strictSame(wrong, [], 'in unaligned parts');
    for (const { start, length } of await disk.dataRanges([whole])) expected.fill(0, start, start + length);
    t.ok(expected.equals(Buffer.alloc(expected.length)), 'all else than its data ranges is zeros');
  });
}

void t.test('a cluster that cannot be decompressed is an error, and zeros in a salvage', async (t) => {
  const directory = temporaryDirectory(t);
  const path = join(directory, 'image');
  writeFileSync(join(directory, 'raw'), randomBytes(32_768).toString('hex'));
  qemuImg(directory, 'convert', '-c', '-f', 'raw', '-O', 'qcow2', '-o', 'compression_type=zstd', 'raw', path);
  const layer = new Qcow2Layer(path);
  const { start } = layer.clusters(0)[0]!;
  layer.close();
  writeFileSync(path, readFileSync(path).fill(0xff, start, start + 16));
  const read = (salvage: boolean): Promise<Buffer> => {
    const disk = new Qcow2Disk([{ open: () => new Qcow2Layer(path, { salvage }) }]);
    return disk.read({ start: 0, length: 4096 }).finally(() => disk.close());
  };
  t.match(await refusal(read(false)), /^BACKUP_INVALID .*cluster 0 cannot be decompressed/);
  t.same(await read(true), Buffer.alloc(4096));
});

void t.test('an image whose data is in another file is refused', async (t) => {
  const directory = temporaryDirectory(t);
  qemuImg(directory, 'create', '-f', 'qcow2', '-o', 'data_file=data', 'image', '1M');
  const reading = Qcow2Disk.at(join(directory, 'image')).read({ start: 0, length: 512 });
  t.match(await refusal(reading), /^BACKUP_INVALID .*no qcow2 image of a backup/);
});
