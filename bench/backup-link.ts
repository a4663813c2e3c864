/** make bench-backup-link: the traffic of backups over a slow link, and their lag when it breaks. See docs/performance.md. */
import { randomBytes, randomInt } from 'node:crypto';
import { appendFileSync, mkdirSync } from 'node:fs';
import { join } from 'node:path';

import { table } from '../tools/reference/markdown.js';
import { assert } from '../src/lib/assert.js';
import { mebibyte } from '../src/lib/disks.js';
import { Interrupt } from '../src/lib/interrupt.js';
import { Catalog } from '../src/operations/archive/catalog.js';
import { temporaryDirectory } from '../test/support/directory.js';
import { falcon } from '../test/support/live-cluster.js';
import { Site } from '../test/support/network-suite/site.js';
import { makePoint, shows } from '../test/support/points.js';
import { withProtection } from '../test/support/steps/bed.js';
import { type DistantTarget, startDistantTarget } from './distant-target.js';
import { runBenchmark } from './run-benchmark.js';

const shape = { mbit: 20, roundTripMs: 50 };
const dataMiB = 1024;
const pageBytes = 4096;
const outageMs = 30_000;
const pollMs = 200;
const patienceMs = 600_000;
const interrupt = new Interrupt();

interface Bed {
  readonly site: Site;
  readonly distant: DistantTarget;
  /** The target's directory, read without the link. */
  readonly repository: string;
}

const mib = (bytes: number): string => (bytes / mebibyte).toFixed(2);
const seconds = (ms: number): string => (ms / 1000).toFixed(1);

function fillSecondDisk(directory: string): void {
  mkdirSync(join(directory, 'h1/disks'), { mode: 0o700 });
  for (let done = 0; done < dataMiB; done++)
    appendFileSync(join(directory, 'h1/disks/disk1.raw'), randomBytes(mebibyte));
}

/** A shell line that writes random pages. */
function scatter(count: number): string {
  const pages = Array.from({ length: count }, () => randomInt((dataMiB * mebibyte) / pageBytes));
  return `for at in ${pages.join(' ')}; do dd if=/dev/urandom of=/dev/vdb bs=${pageBytes} seek=$at count=1 2>/dev/null; done; sync`;
}

async function until(holds: () => boolean | Promise<boolean>): Promise<void> {
  for (const begun = Date.now(); !(await holds()); await interrupt.pause(pollMs)) {
    interrupt.check();
    assert(Date.now() - begun < patienceMs, 'the schedule makes no progress');
  }
}

async function trafficTable({ site, distant }: Bed): Promise<string> {
  const loads = {
    nothing: 'true',
    '500 scattered pages, 2 MiB': scatter(500),
    '16 MiB in a row': 'head -c 16m /dev/urandom | dd of=/dev/vdb bs=1M seek=100 conv=fsync 2>/dev/null',
  };
  const rows: string[][] = [];
  for (const [name, load] of Object.entries(loads)) {
    await site.guest(load);
    const { node } = await withProtection(site.cluster);
    const [before, begun] = [await distant.traffic(), Date.now()];
    const { readMiB } = await makePoint(
      site.cluster.directory,
      '--repository',
      distant.target,
      '--node',
      node,
    );
    const [after, ms] = [await distant.traffic(), Date.now() - begun];
    const bytes = [after.sentBytes - before.sentBytes, after.receivedBytes - before.receivedBytes];
    rows.push([name, readMiB.toFixed(0), ...bytes.map(mib), seconds(ms)]);
  }
  return table(['Changed', 'Read, MiB', 'Sent, MiB', 'Received, MiB', 'Time, s'], rows);
}

/** The lag is the age of the newest complete point. It is largest just before the next one is stored. */
async function lagTable({ site, distant, repository }: Bed): Promise<string> {
  const { cluster } = site;
  const newest = (): number => new Catalog(repository).listed.findLast(({ problem }) => problem === null)!.at;
  const nextPoint = async (): Promise<string[]> => {
    const before = newest();
    await until(() => newest() > before);
    return [seconds(Date.now() - before), seconds(Date.now() - newest())];
  };
  const { status, err } = await falcon(
    'schedule',
    cluster.directory,
    '--to',
    distant.target,
    '--every',
    '1m',
  );
  assert(status === 0, err);
  await until(async () => (await cluster.primary()).schedule?.last?.ok === true);

  await site.guest(scatter(500));
  const rows = [['works', ...(await nextPoint())]];

  await site.guest(scatter(500));
  const { sentBytes } = await distant.traffic();
  await until(async () => (await distant.traffic()).sentBytes > sentBytes + mebibyte);
  await distant.traffic('down');
  await interrupt.pause(outageMs);
  const { last } = (await cluster.primary()).schedule!;
  assert(last?.ok === false, 'the backup has outlasted the outage');
  await distant.traffic('up');
  rows.push([`breaks for ${outageMs / 1000} s in mid-transfer`, ...(await nextPoint())]);

  const image = join(cluster.directory, (await cluster.primary()).node, 'disks/disk1.raw');
  assert(
    shows(`${new Catalog(repository).choose().file}.1`, image),
    'the newest point differs from the disk',
  );
  const head = ['The link', 'Lag before the next point, s', 'Lag after it, s'];
  return `${table(head, rows)}\n\nThe interrupted backup has reported: ${last.detail}`;
}

async function main(): Promise<void> {
  const cleanups: (() => unknown)[] = [];
  const owner = { teardown: (one: () => unknown) => void cleanups.push(one) };
  try {
    const folder = temporaryDirectory(owner);
    const distant = await startDistantTarget(owner, folder, shape);
    const site = await Site.start(owner, {
      kind: 'passive',
      disksGiB: [1, dataMiB / 1024],
      beforeStart: fillSecondDisk,
    });
    const bed = { site, distant, repository: join(folder, 'shop') };
    const { node } = await withProtection(site.cluster);
    // The full backup does not cross the link.
    await makePoint(site.cluster.directory, '--repository', bed.repository, '--node', node);
    process.stdout.write(`${await trafficTable(bed)}\n\n`);
    process.stdout.write(`${await lagTable(bed)}\n`);
  } finally {
    for (const cleanup of cleanups.reverse()) await cleanup();
  }
}

await runBenchmark('bench-backup-link', interrupt, main);
