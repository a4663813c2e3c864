/** Backups of the disks of a real QEMU. A second monitor writes through the guest's devices in place of a guest. */
import { execFileSync, spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import {
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  statSync,
  truncateSync,
  writeFileSync,
} from 'node:fs';
import { connect } from 'node:net';
import { join } from 'node:path';
import { PassThrough } from 'node:stream';
import t from 'tap';

import { findDisks, removeFilters } from '../../src/adapters/archive/archive-filter.js';
import { sendArchive, type SendOptions } from '../../src/adapters/archive/archive-send.js';
import { BackupStaging } from '../../src/adapters/archive/archive-staging.js';
import { receiveBackup } from '../../src/adapters/archive/archive-stream.js';
import { clearArchive, lockArchive } from '../../src/adapters/archive/disk-archive.js';
import { qcow2Writer, rawWriter } from '../../src/adapters/archive/image-writer.js';
import { SnapshotFiles } from '../../src/adapters/archive/snapshot-files.js';
import { SnapshotGuard } from '../../src/adapters/archive/snapshot-guard.js';
import { firmwareArguments, machineType } from '../../src/adapters/qemu/qemu-arguments.js';
import { QmpClient } from '../../src/adapters/qemu/qmp.js';
import { diskBuses, mebibyte } from '../../src/lib/disks.js';
import { waitUntil } from '../../src/lib/time.js';
import { pump } from '../../src/operations/archive/archive-store.js';
import { temporaryDirectory } from '../support/directory.js';
import { openFilesIn } from '../support/open-files.js';
import { cannotRun, qemuBinary } from './lab.js';
import { findProcesses } from '../support/processes.js';

const bytes = 8 * mebibyte;

t.test('backups of two disks', { skip: cannotRun(), timeout: 120_000 }, async (t) => {
  const directory = temporaryDirectory(t);
  const disks = diskBuses.slice(0, 2).map((bus, i) => ({
    name: `disk${i}`,
    path: join(directory, `disk${i}`),
    beside: '',
    bytes,
    bus,
  }));
  const source = { directory, qmpSocket: join(directory, 'qmp'), user: null, disks };
  const snapshot = new SnapshotFiles(directory);
  const writerSocket = join(directory, 'writer');
  const args = [
    '-nodefaults',
    '-S',
    '-display',
    'none',
    '-machine',
    machineType,
    ...firmwareArguments(qemuBinary()),
  ];
  for (const { name, path } of disks) {
    writeFileSync(path, randomBytes(bytes / 2));
    truncateSync(path, bytes);
    args.push(
      '-blockdev',
      `driver=raw,node-name=${name},discard=unmap,file.driver=file,file.filename=${path}`,
    );
  }
  for (const device of ['virtio-blk-pci,drive=disk0', 'virtio-scsi-pci', 'scsi-hd,drive=disk1'])
    args.push('-device', device);
  for (const socket of [source.qmpSocket, writerSocket])
    args.push('-qmp', `unix:${socket},server=on,wait=off`);
  const qemu = spawn(qemuBinary(), args, { stdio: 'ignore' });
  t.teardown(() => qemu.kill('SIGKILL'));
  await waitUntil(() => existsSync(writerSocket), { timeoutMs: 20_000, everyMs: 50 });
  const writer = new QmpClient(connect(writerSocket));
  const devices = await findDisks(writer, ['disk0', 'disk1']);
  const io = (disk: number, command: string): Promise<unknown> =>
    writer.execute('human-monitor-command', {
      'command-line': `qemu-io -d ${devices[disk]!.device} "${command}"`,
    });
  const nodeCount = async (): Promise<number> =>
    ((await writer.execute('query-named-block-nodes')) as unknown[]).length;
  const ownNodes = await nodeCount();
  const servers = (): number[] =>
    findProcesses('qemu-nbd', (words) => words.some((word) => word.startsWith(snapshot.directory)));

  /** Into the directory `name`. `meanwhile` runs after the snapshot and before the first read. `similar`: the image that deltas refer to. */
  async function backUp(
    name: string,
    format: 'raw' | 'qcow2',
    meanwhile: () => unknown,
    similar?: string,
  ): Promise<string[]> {
    mkdirSync(join(directory, name), { recursive: true });
    const targets = ['a', 'b'].map((file) => join(directory, name, file));
    let checks = 0;
    const checkSource = async (): Promise<void> => {
      if (checks++ === 0) await meanwhile();
    };
    const staging = new BackupStaging(targets);
    const open = (file: number, size: number): ReturnType<typeof rawWriter> =>
      format === 'raw'
        ? rawWriter(staging.images[file]!, size)
        : qcow2Writer(staging.images[file]!, size, null);
    const plan = (): ReturnType<SendOptions['plan']> => Promise.resolve({ description: {}, attachments: [] });
    const answers = new PassThrough({ objectMode: true });
    const digests = similar === undefined ? undefined : answers[Symbol.asyncIterator]();
    const deltas = { imageOf: () => similar ?? null, reply: (answer: unknown) => answers.write(answer) };
    await pump(
      (sink) => sendArchive(source, sink, { plan, checkSource, digests }),
      (stream) =>
        receiveBackup(stream, { deltas, begin: () => undefined, open, onProgress: () => undefined }).then(
          () => staging.publish(),
        ),
    ).finally(() => staging.close());
    return targets;
  }

  const rounds = [
    { name: 'raw', format: 'raw', similar: undefined },
    { name: 'qcow2', format: 'qcow2', similar: undefined },
    { name: 'delta', format: 'qcow2', similar: join(directory, 'qcow2/a') },
  ] as const;
  for (const [round, { name, format, similar }] of rounds.entries()) {
    await t.test(`${name} images hold none of the later writes`, async (t) => {
      const before = disks.map(({ path }) => readFileSync(path));
      const writes = [
        `write -P ${round + 1} 512 100k`,
        `write -P 7 ${5 + round}M 4k`,
        `discard ${1 + round}M 512k`,
        'write -z 3M 8k',
      ];
      const meanwhile = async (): Promise<void> => {
        for (const disk of [0, 1]) for (const write of writes) await io(disk, write);
      };
      const images = await backUp(name, format, meanwhile, similar);
      t.same(readdirSync(join(directory, name)), ['a', 'b']);
      for (const [i, image] of images.entries()) {
        t.equal(statSync(image).mode & 0o777, 0o600);
        execFileSync('qemu-img', ['convert', '-f', format, '-O', 'raw', image, `${image}.raw`]);
        t.ok(readFileSync(`${image}.raw`).equals(before[i]!), 'the image is the disk as it was');
        t.notOk(readFileSync(disks[i]!.path).equals(before[i]!), 'the disk has changed');
      }
      t.equal(await nodeCount(), ownNodes);
    });
  }

  await t.test('a stream holds none of the later writes', async (t) => {
    for (const disk of [0, 1])
      for (const write of ['write -P 9 1M 2M', 'write -z 2M 128k']) await io(disk, write);
    const before = disks.map(({ path }) => readFileSync(path));
    const writes = ['write -P 3 512 100k', 'write -P 3 7M 4k', 'discard 1M 512k', 'write -P 3 2M 64k'];
    let checks = 0;
    const checkSource = async (): Promise<void> => {
      if (checks++ === 0) for (const disk of [0, 1]) for (const write of writes) await io(disk, write);
    };
    const attachment = randomBytes(100);
    const files = [...before, attachment].map((_bytes, i) => join(directory, `received${i}`));
    for (const file of files) writeFileSync(file, '');
    const stream = new PassThrough();
    const plan = (): ReturnType<SendOptions['plan']> =>
      Promise.resolve({ description: {}, attachments: [attachment] });
    await Promise.all([
      sendArchive(source, stream, { plan, checkSource }),
      receiveBackup(stream, {
        begin: () => undefined,
        open: (file, size) => rawWriter(files[file]!, size),
        onProgress: () => undefined,
      }),
    ]);
    for (const [i, bytes] of [...before, attachment].entries())
      t.ok(readFileSync(files[i]!).equals(bytes), `file ${i}`);
    t.notOk(readFileSync(disks[0]!.path).equals(before[0]!), 'the disk has changed');
    t.equal(await nodeCount(), ownNodes);

    const lost = (): Promise<void> => (checks++ > 0 ? Promise.reject(new Error('lost')) : Promise.resolve());
    checks = 0;
    const stalled = sendArchive(source, new PassThrough(), { plan, checkSource: lost });
    await t.rejects(stalled, { code: 'BACKUP_FAILED' }, 'the source is watched while the receiver stalls');
    const isClosed = (): boolean => !openFilesIn(directory).includes(disks[0]!.path);
    t.ok(await waitUntil(isClosed, { timeoutMs: 20_000, everyMs: 5 }), 'the disk is closed');
    t.equal(await nodeCount(), ownNodes);
  });

  await t.test('the disks are of one instant while they are written in turn', async (t) => {
    let writing = true;
    for (const disk of [0, 1]) await io(disk, 'write -P 0 0 512');
    const writes = async (): Promise<void> => {
      for (let n = 1; writing; n++) for (const disk of [0, 1]) await io(disk, `write -P ${n % 256} 0 512`);
    };
    const [images] = await Promise.all([
      backUp('busy', 'raw', () => undefined).finally(() => (writing = false)),
      writes(),
    ]);
    const [first = 0, second = 0] = images.map((image) => readFileSync(image)[0]);
    t.ok(first === second || first === (second + 1) % 256, `counters ${first} and ${second}`);
  });

  const faults = {
    killed: (pid: number) => process.kill(pid, 'SIGKILL'),
    full: (pid: number) => execFileSync('prlimit', [`--pid=${pid}`, '--fsize=400000']),
  };
  for (const [name, fault] of Object.entries(faults)) {
    await t.test(`a ${name} snapshot fails the backup, not the write`, async (t) => {
      const pattern = name.charCodeAt(0);
      const meanwhile = async (): Promise<void> => {
        for (const pid of servers()) fault(pid);
        await io(0, `write -P ${pattern} 0 1M`);
      };
      await t.rejects(backUp(name, 'raw', meanwhile), { code: 'BACKUP_FAILED' });
      t.equal(readFileSync(disks[0]!.path)[0], pattern);
      t.same(readdirSync(join(directory, name)), []);
      t.equal(await nodeCount(), ownNodes);
    });
  }

  await t.test('only what is still to be read is copied', async (t) => {
    for (const write of ['write -P 1 0 8M', 'discard 5M 1M']) await io(0, write);
    const before = readFileSync(disks[0]!.path);
    const copy = join(directory, 'increment');
    writeFileSync(copy, before);
    const changes = [[{ start: mebibyte, length: 6 * mebibyte }], []];
    const plan: SendOptions['plan'] = async () => ({ description: {}, attachments: [], changes });
    let checks = 0;
    const checkSource = async (): Promise<void> => void checks++;
    const received: number[] = [];
    const open = async (_file: number, size: number): ReturnType<typeof rawWriter> => {
      const image = await rawWriter(copy, size);
      const write = async (offset: number, data: Buffer): Promise<void> => {
        if (received.push(offset / mebibyte) === 2) {
          const released = checks + 2;
          await waitUntil(() => checks >= released, { timeoutMs: 20_000, everyMs: 10 });
          await io(0, 'write -P 2 0 8M');
        }
        await image.write(offset, data);
      };
      return { ...image, write };
    };
    await pump(
      (sink) => sendArchive(source, sink, { plan, checkSource }),
      (stream) => receiveBackup(stream, { begin: () => undefined, open, onProgress: () => undefined }),
    );
    t.same(received.slice(0, 5), [1, 2, 3, 4, 6]);
    t.match(received.slice(5).join(), /^(3,)?4,6$/, 'not what is unchanged, was read, or was a hole');
    t.ok(readFileSync(copy).equals(before));
  });

  await t.test('the guard frees a write that waits for a suspended server', async (t) => {
    const guard = new SnapshotGuard(snapshot, {
      removeFilters: () => removeFilters(writer, ['disk0', 'disk1']),
      aborted: () => undefined,
    });
    const meanwhile = async (): Promise<void> => {
      for (const pid of servers()) process.kill(pid, 'SIGSTOP');
      const write = io(0, 'write -P 5 0 1M');
      while (existsSync(snapshot.undoImage(0))) await guard.check(0);
      await write;
      t.equal(await nodeCount(), ownNodes);
    };
    await t.rejects(backUp('guarded', 'raw', meanwhile), { message: /qemu-nbd is suspended/ });
    t.equal(readFileSync(disks[0]!.path)[0], 5);
  });

  await t.test('a file that appears meanwhile is not replaced', async (t) => {
    const taken = join(directory, 'taken/a');
    await t.rejects(
      backUp('taken', 'raw', () => writeFileSync(taken, 'mine')),
      { code: 'BACKUP_REFUSED' },
    );
    t.equal(readFileSync(taken, 'utf8'), 'mine');
    t.same(readdirSync(join(directory, 'taken')), ['a']);
  });

  await t.test('another backup leaves a running one alone', async (t) => {
    const lock = lockArchive(source);
    await backUp('shared', 'raw', async () => {
      t.equal(await clearArchive(source), false);
      new BackupStaging([join(directory, 'shared/other')]).close();
    });
    lock?.release();
    t.same(readdirSync(join(directory, 'shared')), ['a', 'b']);
    t.notOk(existsSync(snapshot.directory));
  });

  // Holes count as data until the backup has released them, which is after `meanwhile`.
  await t.test('a large discard or zero write copies nothing', async (t) => {
    const firstByte = (path: string): number | undefined => execFileSync('head', ['-c1', path])[0];
    await writer.execute('block_resize', { 'node-name': 'disk0', size: 256 * mebibyte });
    await io(0, 'write -P 6 0 4M');
    const uncopied = (command: string) => async (): Promise<void> => {
      await io(0, command);
      t.ok(statSync(snapshot.undoImage(0)).size < mebibyte, command);
    };
    const [image] = await backUp('discarded', 'raw', uncopied('discard 0 17M'));
    t.same([image!, disks[0]!.path].map(firstByte), [6, 6], 'the discard is skipped');
    await t.rejects(backUp('zeroed', 'raw', uncopied('write -z -u 0 129M')), { message: /zeroed too much/ });
    t.equal(firstByte(disks[0]!.path), 0, 'the zeros are written');
  });
});
