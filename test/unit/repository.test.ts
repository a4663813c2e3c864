/** Repositories of backup points, fed from the disks of a stopped VM. qemu-img is the judge of what a point holds. */
import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import {
  cpSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { basename, join } from 'node:path';
import t from 'tap';
import type { Test } from 'tap';

import { sendBackup } from '../../src/adapters/snapshot/backup-send.js';
import { checkDescription } from '../../src/api/backup-manifest.js';
import { unknownHistory } from '../../src/guest/disk-changes.js';
import { mebibyte } from '../../src/lib/disks.js';
import { FalconError } from '../../src/lib/errors.js';
import { pump } from '../../src/operations/backup/backup-store.js';
import { describePoints, verifyPoints } from '../../src/operations/backup/point-list.js';
import { listPoints } from '../../src/operations/backup/points.js';
import { removePoints, tidy } from '../../src/operations/backup/prune.js';
import { openRepository } from '../../src/operations/backup/repository.js';
import type { Received, RepositoryOrder } from '../../src/operations/backup/repository.js';
import { verifyBackup } from '../../src/operations/create/restore.js';
import { temporaryDirectory } from '../support/directory.js';
import { codeOf } from '../support/error-code.js';
import { refusal } from '../support/refusal.js';

const quiet = { out: () => undefined, say: () => undefined };
const order: RepositoryOrder = { cluster: 'shop-0a1b2c3d', id: null, full: false, retention: null };
const sizeMiB = 4;
const day = 86_400_000;
const start = Date.parse('2026-03-02T01:00:00Z');
t.setTimeout(300_000);

class Vm {
  readonly repository: string;
  /** By the name of a point: its disks. */
  readonly expected = new Map<string, Buffer[]>();
  readonly warnings: string[] = [];
  private readonly folder: string;
  private readonly disks = [0, 1].map(() => randomBytes(sizeMiB * mebibyte));
  private changed: number[] = [];

  constructor(t: Test) {
    this.folder = temporaryDirectory(t);
    this.repository = join(this.folder, 'repository');
  }

  /** On the first disk the extent becomes half a hole, and on the second all of it zeros. */
  write(extent: number, discard = false): void {
    for (const [index, disk] of this.disks.entries()) {
      randomBytes(mebibyte).copy(disk, extent * mebibyte);
      if (discard) disk.fill(0, extent * mebibyte + (1 - index) * 500_000, (extent + 1) * mebibyte);
    }
    this.changed.push(extent);
  }

  async backUp(at: number, more: Partial<RepositoryOrder> = {}): Promise<Received> {
    const disks = this.disks.map((bytes, index) => {
      const path = join(this.folder, `disk${index}`);
      writeFileSync(path, bytes);
      execFileSync('fallocate', ['--dig-holes', path]);
      return { name: `disk${index}`, path, beside: '', bytes: bytes.length, bus: 'virtio-blk' } as const;
    });
    const description = checkDescription({
      ...{
        cluster: order.cluster,
        node: 'h1',
        createdAt: new Date(at).toISOString(),
        nodes: 3,
        kernelAppend: null,
      },
      ...{ durability: 'disk', output: { release: 'compared' } },
      vm: { kind: 'qemu', disks: disks.map(({ name }) => ({ name, sizeMiB })) },
    });
    const repository = openRepository(this.repository, { ...order, ...more }, (line) =>
      this.warnings.push(line),
    );
    const isFirst = repository.base === null;
    const ranges = this.changed
      .splice(0)
      .sort()
      .map((extent) => ({ start: extent * mebibyte, length: mebibyte }));
    const history = Buffer.from(JSON.stringify(unknownHistory([sizeMiB, sizeMiB])));
    const attachments = [isFirst ? Buffer.from('kernel') : null, Buffer.from('initrd'), history];
    const plan = () =>
      Promise.resolve({ description, attachments, ...(!isFirst && { changes: [ranges, ranges] }) });
    const source = { directory: this.folder, qmpSocket: '', user: null, disks };
    this.expected.set(
      `${new Date(at).toISOString().replaceAll(/[-:]|\.000/g, '')}.qcow2`,
      this.disks.map((one) => Buffer.from(one)),
    );
    return pump(
      (sink) => sendBackup(source, sink, { stopped: true, plan, checkSource: () => Promise.resolve() }),
      (stream) => repository.receive(stream, () => undefined),
    ).finally(() => repository.close());
  }

  /** The points whose images differ from what was backed up, or that Falcon does not find intact. */
  async wrongPoints(directory = this.repository): Promise<string[]> {
    const reports = await verifyPoints(directory, () => listPoints(directory), quiet);
    const holds = (file: string, bytes: Buffer): boolean => {
      const raw = join(this.folder, 'check.raw');
      execFileSync('qemu-img', ['convert', '-O', 'raw', file, raw]);
      return readFileSync(raw).equals(bytes);
    };
    const isRight = (file: string): boolean =>
      this.expected
        .get(basename(file))!
        .every((bytes, index) => holds(`${file}${index === 0 ? '' : '.1'}`, bytes));
    return reports
      .filter(({ file, problem }) => problem !== null || !isRight(file))
      .map(({ file }) => basename(file));
  }
}

async function withFourDays(t: Test): Promise<Vm> {
  const vm = new Vm(t);
  for (const index of [0, 1, 2, 3]) {
    vm.write(index, index === 1);
    await vm.backUp(start + index * day);
  }
  return vm;
}

function damage(path: string): void {
  const bytes = readFileSync(path);
  bytes[bytes.length - 1]! ^= 1;
  writeFileSync(path, bytes);
}

void t.test('points are a standard chain, and are found by time', async (t) => {
  const vm = await withFourDays(t);
  t.same(await vm.wrongPoints(), []);
  const [first, , third] = listPoints(vm.repository);
  t.same(
    (await describePoints(vm.repository)).map(({ kind }) => kind),
    ['full', 'incremental', 'incremental', 'incremental'],
  );
  t.ok(statSync(third!.file).size < 1.5 * mebibyte, 'an overlay holds what has changed');
  t.equal(statSync(third!.file).mode & 0o777, 0o600);
  t.equal(
    statSync(`${third!.file}.kernel`).ino,
    statSync(`${first!.file}.kernel`).ino,
    'an unchanged file is shared',
  );
  t.match(await verifyBackup(vm.repository, quiet, start + 2.5 * day), {
    createdAt: new Date(third!.at).toISOString(),
  });
  t.match(await refusal(verifyBackup(vm.repository, quiet, start - 1)), /^USAGE .*oldest point/);

  damage(`${listPoints(vm.repository)[1]!.file}.1`);
  t.same(
    await vm.wrongPoints(),
    listPoints(vm.repository)
      .slice(1)
      .map(({ name }) => name),
    'damage spreads to later points',
  );
  t.match(await refusal(verifyBackup(vm.repository, quiet)), /^BACKUP_INVALID .*wrong checksum/);
  const retention = { keepDaily: 2, keepWeekly: 1 };
  t.match(
    await refusal(vm.backUp(start + 4 * day, { retention })),
    /^BACKUP_INVALID .*checksum.*next backup is a full one/,
  );
  t.match(
    await vm.backUp(start + 5 * day, { retention }),
    { incremental: false },
    'which the damage does not fail',
  );
  t.match(await refusal(vm.backUp(Date.now() + day)), /^BACKUP_REFUSED .*a clock is wrong/);
  t.match(await refusal(vm.backUp(start)), /^BACKUP_REFUSED .*a clock is wrong/);
  await vm.backUp(start + 8 * day, { retention: { keepDaily: 1, keepWeekly: 1 } });
  t.same(
    [await vm.wrongPoints(), listPoints(vm.repository).length],
    [[], 1],
    'a new chain replaces the damaged one',
  );
});

void t.test(
  'a pruning that is killed at any step leaves every point whole, and the next one completes it',
  async (t) => {
    const vm = await withFourDays(t);
    const copy = `${vm.repository}.copy`;
    const gone = (): ReturnType<typeof listPoints> =>
      listPoints(copy).filter(({ at }) => at === start || at === start + 2 * day);
    const states = new Set<string>();
    const state = (): string =>
      readdirSync(copy)
        .map((name) => `${name} ${statSync(join(copy, name)).size}`)
        .join();
    for (let done = false; !done;) {
      rmSync(copy, { recursive: true, force: true });
      cpSync(vm.repository, copy, { recursive: true });
      const kill = (): void => {
        const now = state().replace(/\.merging \d+/, '.merging');
        if (!states.has(now) && states.add(now)) throw new FalconError('INTERRUPTED', 'killed');
      };
      done = await removePoints(copy, gone(), kill).then(
        () => true,
        (error: unknown) => (String(error).includes('killed') ? false : Promise.reject(error as Error)),
      );
      t.same(await vm.wrongPoints(copy), [], `after step ${states.size}`);
      tidy(copy);
      await removePoints(copy, gone(), () => undefined);
      t.same([await vm.wrongPoints(copy), listPoints(copy).length], [[], 2]);
      t.same(
        readdirSync(copy).filter((name) => /next|merging|0302|0304/.test(name)),
        [],
      );
    }
    t.ok(states.size >= 16, `${states.size} steps`);
  },
);

void t.test('a point whose chain is cut is not built on', async (t) => {
  const vm = await withFourDays(t);
  rmSync(`${listPoints(vm.repository)[0]!.file}.1`);
  writeFileSync(join(vm.repository, '.merging'), 'left by a killed pruning');
  t.match(await vm.backUp(start + 4 * day), { incremental: false });
  t.notOk(existsSync(join(vm.repository, '.merging')));
  t.match(vm.warnings, [/a full one.*is missing/]);
  t.same(
    (await describePoints(vm.repository)).map(({ problem }) => problem !== null),
    [true, true, true, true, false],
  );
});

void t.test('a wrong directory is refused before anything is read', async (t) => {
  const folder = temporaryDirectory(t);
  const directory = join(folder, 'shop');
  const open = (path: string, more: Partial<RepositoryOrder> = {}) =>
    openRepository(path, { ...order, ...more }, quiet.say);
  t.equal(
    codeOf(() => open(join(folder, 'no/such'))),
    'BACKUP_REFUSED',
  );
  t.equal(
    codeOf(() => open(directory, { id: 'unmounted' })),
    'BACKUP_REFUSED',
  );
  const { PATH } = process.env;
  process.env['PATH'] = folder;
  t.throws(() => open(directory), /install the package qemu-utils/);
  process.env['PATH'] = PATH;
  t.notOk(existsSync(directory));
  const first = open(directory);
  t.throws(() => open(directory), /another backup is writing/);
  first.close();
  t.throws(() => open(directory, { cluster: 'other-00000000' }), /another VM/);
  t.throws(() => open(directory, { id: 'other' }), /another repository/);
  t.throws(() => open(folder), /holds other files, such as shop/);
  mkdirSync(join(folder, 'empty'), { mode: 0o700 });
  t.match(await refusal(describePoints(join(folder, 'empty'))), /^BACKUP_INVALID .*no backup repository/);
});
