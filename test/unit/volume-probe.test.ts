/** The probe that tells a working volume from a full or a failed one. */
import { mkdirSync, readdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import t, { type Test } from 'tap';

import { HostVolumes, type Volumes } from '../../src/adapters/disks/volume-probe.js';
import { bounds } from '../../src/lib/bounds.js';
import { type DiskPlace, mebibyte } from '../../src/lib/disks.js';
import { waitUntil } from '../../src/lib/time.js';
import { temporaryDirectory } from '../support/directory.js';
import { fillUp, ownMemoryFileSystem } from '../support/memory-file-system.js';
import { openFilesIn } from '../support/open-files.js';

const mounts = { skip: process.getuid?.() !== 0 && 'needs root to mount a tmpfs' };

function diskIn(directory: string): DiskPlace {
  const path = join(directory, 'disk.img');
  writeFileSync(path, 'guest data');
  return { name: 'disk', path, beside: `${path}.staged`, bytes: mebibyte, bus: 'virtio-blk' };
}

/** Returns a probe of the log's volumes and the images'. */
function prober(t: Test, log: string, more: Partial<Volumes> = {}): () => Promise<string[]> {
  const volumes = new HostVolumes({ logDirectories: [log], disks: [], ...more });
  t.teardown(() => volumes.close());
  return () => Promise.all([volumes.log(), volumes.images()]);
}

function smallVolume(t: Test): string {
  const directory = join(temporaryDirectory(t), 'small');
  ownMemoryFileSystem(t, directory, String(bounds.volumeReserveBytes + mebibyte));
  return directory;
}

void t.test('a probe leaves no file behind, and does not touch the image', async (t) => {
  const directory = temporaryDirectory(t);
  const disk = diskIn(directory);
  t.same(await prober(t, directory, { disks: [disk] })(), ['ok', 'ok']);
  t.same(readdirSync(directory), ['disk.img']);
  t.equal(readFileSync(disk.path, 'utf8'), 'guest data');
});

void t.test('a probe that is closed while it opens its file leaves nothing open', async (t) => {
  const directory = temporaryDirectory(t);
  const volumes = new HostVolumes({ logDirectories: [directory], disks: [] });
  const first = volumes.log();
  volumes.close();
  await first;
  t.equal(await volumes.log(), 'failed', 'it opens no other');
  t.ok(await waitUntil(() => openFilesIn(directory).length === 0, { timeoutMs: 10_000, everyMs: 5 }));
  t.same(readdirSync(directory), []);
});

void t.test('a volume that takes no write has failed, until it does again', async (t) => {
  const directory = temporaryDirectory(t);
  const probe = prober(t, directory);
  rmSync(directory, { recursive: true });
  t.same(await probe(), ['failed', 'ok']);
  mkdirSync(directory);
  t.same(await probe(), ['ok', 'ok']);
});

void t.test('a volume is full before its last byte is used, until room is freed', mounts, async (t) => {
  const small = smallVolume(t);
  const filler = join(small, 'filler');
  const probe = prober(t, small, { disks: [diskIn(small)] });
  t.same(await probe(), ['ok', 'ok']);
  writeFileSync(filler, Buffer.alloc(2 * mebibyte));
  t.same(await probe(), ['full', 'full'], 'within the reserve');
  fillUp(filler);
  t.same(await probe(), ['full', 'full']);
  t.same(await prober(t, small)(), ['full', 'ok'], 'ENOSPC on the first write is no failure');
  rmSync(filler);
  t.same(await probe(), ['ok', 'ok']);
});

void t.test('every volume of the log and of an image is probed', mounts, async (t) => {
  const [roomy, small] = [temporaryDirectory(t), smallVolume(t)];
  const [here, there] = [diskIn(roomy), diskIn(small)];
  const link = join(roomy, 'link.img');
  symlinkSync(there.path, link);
  fillUp(join(small, 'filler'));
  const probe = (more: Partial<Volumes>): Promise<string[]> => prober(t, roomy, more)();
  t.same(await probe({ logDirectories: [roomy, small], disks: [here] }), ['full', 'ok']);
  t.same(await probe({ disks: [here, there] }), ['ok', 'full']);
  t.same(await probe({ disks: [{ ...here, path: link }] }), ['ok', 'full'], 'behind a symbolic link');
  t.same(await probe({ disks: [{ ...here, beside: there.beside }] }), ['ok', 'full'], 'of its staging file');
});
