/**
 * What a revert reads and writes, counted by each host's block device. The page cache holds no image and no point when it
 * begins. The count ends when the VM is protected again. DATA_GIB sets the size.
 */
import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { closeSync, mkdirSync, openSync, readFileSync, writeSync } from 'node:fs';
import { basename, join } from 'node:path';

import t from 'tap';

import { whyNoVolumes } from '../../faults/volumes.js';
import { mebibyte } from '../../../src/lib/disks.js';
import { sectorBytes } from '../../../src/lib/file-kinds.js';
import { monotonicMs, waitUntil } from '../../../src/lib/time.js';
import { cli, falcon, runLong } from '../../support/live-cluster.js';
import { Site } from '../../support/network-suite/site.js';
import { whyNoNamespaces } from '../../support/network.js';
import { makePoint } from '../../support/points.js';
import { mountVolumes } from '../../support/power-cut.js';
import { withProtection } from '../../support/steps/bed.js';

const timeout = 3_000_000;
const dataMiB = 1024 * Number(process.env['DATA_GIB'] ?? 8);
const changedMiB = 64;
t.setTimeout(timeout);

function writeData(path: string): void {
  const [file, chunk] = [openSync(path, 'wx', 0o600), randomBytes(mebibyte)];
  for (let at = 0; at < dataMiB; at++) {
    for (let page = 0; page < mebibyte; page += 4096) chunk.writeUInt32LE(at, page);
    writeSync(file, chunk);
  }
  closeSync(file);
}

/** In MiB, once all is written back. */
function trafficOf(volume: string): [read: number, written: number] {
  execFileSync('sync', ['--file-system', volume]);
  const device = execFileSync('findmnt', ['--noheadings', '--output', 'SOURCE', volume], {
    encoding: 'utf8',
  });
  const fields = readFileSync(`/sys/block/${basename(device.trim())}/stat`, 'utf8')
    .trim()
    .split(/\s+/);
  const [read = 0, written = 0] = [fields[2], fields[6]].map(
    (sectors) => (Number(sectors) * sectorBytes) / mebibyte,
  );
  return [read, written];
}

function evict(volume: string): void {
  execFileSync('sync', ['--file-system', volume]);
  const drop = ['-exec', 'dd', 'if={}', 'iflag=nocache', 'count=0', 'status=none', ';'];
  execFileSync('find', [volume, '-type', 'f', '-size', '+1M', ...drop]);
}

void t.test(
  'a revert costs what has changed',
  { skip: whyNoNamespaces() ?? whyNoVolumes() ?? false, timeout },
  async (t) => {
    const site = await Site.start(t, {
      kind: 'passive',
      disksGiB: [1, dataMiB / 1024],
      beforeStart(directory, cluster) {
        cluster.configure(({ nodes }) => ({
          nodes: nodes.map((node, index) => ({ ...node, vm: index < 2 })),
        }));
        mountVolumes(t, cluster, (3 * dataMiB + 4096) * mebibyte);
        mkdirSync(join(directory, 'h1/disks'), { mode: 0o700 });
        writeData(join(directory, 'h1/disks/disk1.raw'));
      },
    });
    const { cluster } = site;
    const volumes = ['h1', 'h2'].map((node) => join(cluster.directory, node));
    // As when the command runs on h1.
    const repository = ['--repository', join(volumes[0]!, 'points')];
    const sum = (): Promise<string> =>
      site.guest(`dd if=/dev/vdb bs=1M skip=300 count=${changedMiB} 2>/dev/null | md5sum`);
    const tools = (): Promise<boolean> =>
      site.guest('busybox --install -s /bin').then(
        () => true,
        () => false,
      );
    await tools();
    await withProtection(cluster);
    const before = await sum();
    const snapshot = [cli, 'snapshot', cluster.directory, 'before', ...repository];
    t.match(await runLong(process.execPath, snapshot, {}, timeout), { status: 0 });
    await site.guest(`yes | head -c ${changedMiB}m | dd of=/dev/vdb bs=1M seek=300 conv=fsync 2>/dev/null`);
    t.not(await sum(), before);
    await withProtection(cluster);

    volumes.forEach(evict);
    const [counted, startedAt] = [volumes.map(trafficOf), monotonicMs()];
    const reverted = await falcon('revert', cluster.directory, 'before', '--yes', ...repository);
    t.equal(reverted.status, 0, reverted.out);
    await withProtection(cluster);
    t.comment(`protected again ${Math.round((monotonicMs() - startedAt) / 1000)} s after the command began`);
    for (const [index, volume] of volumes.entries()) {
      const [read = 0, written = 0] = trafficOf(volume).map((total, at) =>
        Math.round(total - counted[index]![at]!),
      );
      t.ok(read >= changedMiB && written >= changedMiB, 'the counters see the revert');
      t.ok(read + written < dataMiB / 10, `${basename(volume)} reads ${read} MiB and writes ${written} MiB`);
    }
    t.ok(await waitUntil(tools, { timeoutMs: 180_000, everyMs: 500 }));
    t.equal(await sum(), before);
    t.match(await makePoint(cluster.directory, ...repository), { kind: 'incremental' });
  },
);
