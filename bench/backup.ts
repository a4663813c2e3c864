/** make bench-backup: how much a backup adds to a client's wait while the guest discards. See docs/performance.md. */
import { spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { appendFileSync, existsSync, mkdirSync, statSync, truncateSync } from 'node:fs';
import { join } from 'node:path';

import type { Session } from '../test/chaos/programs.js';
import { table } from '../tools/reference/markdown.js';
import { SnapshotFiles } from '../src/adapters/archive/snapshot-files.js';
import { mebibyte } from '../src/lib/disks.js';
import { FalconError } from '../src/lib/errors.js';
import { Interrupt } from '../src/lib/interrupt.js';
import { keepTail } from '../src/lib/processes.js';
import { repositoryRoot } from '../src/lib/root.js';
import { inBackground, program } from '../test/support/network-suite/scenario.js';
import { guestAddress, Site } from '../test/support/network-suite/site.js';
import { withProtection } from '../test/support/steps/bed.js';
import { runBenchmark } from './run-benchmark.js';

/** The second disk has two equal halves, each of which begins with data. One is discarded during a backup, the other after it. */
const halfMiB = 128 * 1024;
const dataMiB = 1024 + 256;
/** What a load has left behind may delay clients after its end. */
const aftermathMs = 2000;
const interrupt = new Interrupt();

function discard(atMiB: number, mib: number): string {
  return `blkdiscard -o ${atMiB * mebibyte} -l ${mib * mebibyte} /dev/vdb`;
}

/** Shell lines for the half that begins at `base`. The backup does not get beyond the first 128 MiB. */
function loadsAt(base: number): Readonly<Record<string, string>> {
  return {
    nothing: 'true',
    '16 times 8 MiB of data': Array.from({ length: 16 }, (_, i) => discard(base + 128 + 8 * i, 8)).join('; '),
    '1 GiB of data': discard(base + 256, 1024),
    '126 GiB of holes': discard(base + 2048, halfMiB - 2048),
  };
}

function fillSecondDisk(directory: string): void {
  const [image, data] = [join(directory, 'h1/disks/disk1.raw'), randomBytes(mebibyte)];
  mkdirSync(join(directory, 'h1/disks'), { mode: 0o700 });
  for (const halves of [1, 2]) {
    for (let mib = 0; mib < dataMiB; mib++) appendFileSync(image, data);
    truncateSync(image, halves * halfMiB * mebibyte);
  }
}

async function longestWaitMs(site: Site, client: Session, load: string): Promise<string> {
  interrupt.check();
  await client.request('');
  await site.guest(`set -e; ${load}`);
  await interrupt.pause(aftermathMs);
  return client.request('');
}

/** For each load the longest wait, and the MiB that the snapshot has grown by. Errors: BACKUP_FAILED if the backup does not last. */
async function duringBackup(site: Site, client: Session): Promise<string[][]> {
  const { directory } = site.cluster;
  const { node } = await withProtection(site.cluster);
  const files = new SnapshotFiles(join(directory, node));
  const words = [
    'backup',
    directory,
    '--repository',
    join(directory, 'points'),
    '--node',
    node,
    '--rate',
    '1M',
  ];
  const backup = spawn(process.execPath, [join(repositoryRoot, 'dist/src/cli/main.js'), ...words]);
  const [errors, ended] = [keepTail(backup.stderr), once(backup, 'close')];
  const copiedMiB = (): number => {
    if (backup.exitCode !== null) throw new FalconError('BACKUP_FAILED', errors());
    return statSync(files.undoImage(1)).size / mebibyte;
  };
  try {
    while (backup.exitCode === null && !existsSync(files.usersFile)) await interrupt.pause(100);
    const rows: string[][] = [];
    for (const load of Object.values(loadsAt(0))) {
      const before = copiedMiB();
      rows.push([await longestWaitMs(site, client, load), (copiedMiB() - before).toFixed(0)]);
    }
    return rows;
  } finally {
    backup.kill();
    await ended;
  }
}

async function main(): Promise<void> {
  const cleanups: (() => unknown)[] = [];
  try {
    const site = await Site.start(
      { teardown: (one) => cleanups.push(one) },
      { kind: 'passive', disksGiB: [1, (2 * halfMiB) / 1024], beforeStart: fillSecondDisk },
    );
    await site.guest(inBackground('nc -ll -p 7 -e cat'));
    const client = site.session('client', ...program('echo'), '7', guestAddress);
    const during = await duringBackup(site, client);
    const rows: string[][] = [];
    for (const [index, [name, load]] of Object.entries(loadsAt(halfMiB)).entries())
      rows.push([name, await longestWaitMs(site, client, load), ...during[index]!]);
    const head = ['The guest discards', 'Longest wait, ms', 'During a backup, ms', 'MiB copied'];
    process.stdout.write(`${table(head, rows)}\n`);
  } finally {
    for (const cleanup of cleanups.reverse()) await cleanup();
  }
}

await runBenchmark('bench-backup', interrupt, main);
