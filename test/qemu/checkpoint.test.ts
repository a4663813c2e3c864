// QEMU's side of native/vm/rings/checkpoint_layout.h, with a guest that writes only the pages that it is told to.
import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { closeSync, openSync, readFileSync, truncateSync, writeFileSync, writeSync } from 'node:fs';
import { join } from 'node:path';

import t, { type Test } from 'tap';

import { mebibyte } from '../../src/lib/disks.js';
import { temporaryDirectory } from '../support/directory.js';
import { run } from '../support/network.js';
import { auditResult, startAudit } from './audit.js';
import { buildPeer, cannotRun, makeLab, qemuBinary, RING_BYTES } from './lab.js';
import { pause, until } from './lines.js';
import { parseState } from './state-file.js';
import { type Checkpoint, type Field, FOREVER_US, occasions, Stream } from './stream.js';
import { PAGE_BYTES, RAM_MIB, Tiny, type TinyOptions, whyNoKvm } from './tiny.js';
import { VirtioDevice } from './virtio-device.js';

t.setTimeout(1_200_000);
const skip = cannotRun();
const peer = buildPeer(temporaryDirectory(t));
const qemu = qemuBinary();

const CAPACITY = 256;
const DISK_PAGE = (RAM_MIB * mebibyte) / PAGE_BYTES;
const DISK_BYTES = 4 * mebibyte;
const DEVICE = '/machine/peripheral/blk/virtio-backend';

interface Rig {
  readonly tiny: Tiny;
  readonly stream: Stream;
  readonly image: string;
}

function attach(t: Test, stream: Stream, options: TinyOptions = {}): Tiny {
  const more = ['-netdev', `tap,id=n0,${stream.tap}`, ...(options.more ?? [])];
  return new Tiny(t, { ...options, qemu, more, ownNetwork: true });
}

/** The guest runs and writes page 16; the stream has had its first checkpoint. */
async function start(
  t: Test,
  options: TinyOptions = {},
  { budget = 0, device = false, capacity = CAPACITY } = {},
): Promise<Rig> {
  const image = join(temporaryDirectory(t), 'disk');
  writeFileSync(image, '');
  truncateSync(image, DISK_BYTES);
  const filename = device
    ? execFileSync('losetup', ['--show', '-f', image], { encoding: 'utf8' }).trim()
    : image;
  if (device) t.teardown(() => void execFileSync('losetup', ['-d', filename]));
  const file = {
    driver: 'blkdebug',
    discard: 'unmap',
    image: { driver: device ? 'host_device' : 'file', discard: 'unmap', filename },
  };
  const more = [
    ...['-blockdev', JSON.stringify({ driver: 'raw', 'node-name': 'disk', discard: 'unmap', file })],
    ...['-device', 'virtio-blk-pci,id=blk,drive=disk', ...(options.more ?? [])],
  ];
  const stream = await Stream.start(t, peer, capacity);
  stream.set('budget', budget);
  const tiny = attach(t, stream, { ...options, more });
  tiny.writePages([16]);
  await tiny.qmp.execute('falcon-dirty-start', { disks: ['disk'] });
  await stream.number(1);
  await tiny.qmp.execute('cont');
  await tiny.rounds(16);
  t.equal((await stream.take()).status, 'taken');
  return { tiny, stream, image };
}

function diskIo(tiny: Tiny, command: string): Promise<unknown> {
  return tiny.qmp.execute('human-monitor-command', { 'command-line': `qemu-io -d ${DEVICE} "${command}"` });
}

function writeDisk(tiny: Tiny, first: number, count = 1): Promise<unknown> {
  return diskIo(tiny, `write -P 7 ${first * PAGE_BYTES} ${count * PAGE_BYTES}`);
}

async function writeOnce(tiny: Tiny, page: number): Promise<void> {
  tiny.writePages([16, page]);
  await tiny.rounds(page);
  tiny.writePages([16]);
  await tiny.rounds(16);
}

/** The pages other than 16. */
function others({ pages }: Checkpoint): number[] {
  return [...pages.keys()].filter((page) => page !== 16).sort((a, b) => a - b);
}

async function standsStill(tiny: Tiny): Promise<boolean> {
  const before = tiny.counter(16);
  await pause(50);
  return tiny.counter(16) === before;
}

async function stall({ tiny, stream }: Rig): Promise<void> {
  await writeDisk(tiny, 0, CAPACITY / 2);
  await until('QEMU reports pressure', async () => stream.get('pressure') === 1);
  // This returns when the vCPU has left the guest.
  await tiny.qmp.execute('stop');
  await tiny.qmp.execute('cont');
}

const noKvm = await whyNoKvm(t);
for (const accelerator of ['tcg,thread=multi', 'tcg,thread=single', 'kvm'] as const) {
  const options = { skip: skip || (accelerator === 'kvm' && (noKvm ?? false)) };

  void t.test(`${accelerator}: each write is in the next checkpoint`, options, async (t) => {
    const { tiny, stream } = await start(t, { accelerator, more: ['-smp', '2'] });
    tiny.writePages([16, 17]);
    for (let epoch = 0; epoch < 12; epoch++) {
      await tiny.rounds(17);
      const before = tiny.counter(17);
      t.ok((await stream.take()).pages.get(17)!.readUInt32LE() >= before, `epoch ${epoch}`);
    }
    await writeOnce(tiny, 17);
    await until(
      'a page that is no longer written is dropped',
      async () => !(await stream.take()).pages.has(17),
    );

    await writeOnce(tiny, 20);
    await writeDisk(tiny, 3);
    const checkpoint = await stream.take();
    t.same(others(checkpoint), [20, DISK_PAGE + 3]);
    t.same(checkpoint.pages.get(20), tiny.read(20 * PAGE_BYTES, PAGE_BYTES));
    t.same(checkpoint.pages.get(DISK_PAGE + 3), Buffer.alloc(PAGE_BYTES, 7));
    await tiny.rounds(16);
    t.same(await tiny.collect(), [16], 'and not in the dirty log');

    await writeOnce(tiny, 21);
    await writeDisk(tiny, 4);
    t.same(await tiny.collect(), [16, 21, DISK_PAGE + 4]);
    t.same(others(await stream.take()), [21, DISK_PAGE + 4], 'collected pages are reported again');
    await writeOnce(tiny, 22);
    await tiny.collect();
    await stream.number(2);
    t.same(others(await stream.take()), [], 'but not to a new stream');

    await writeOnce(tiny, 23);
    await writeDisk(tiny, 5);
    t.same(others(await stream.take({ keepWritable: true })), [23, DISK_PAGE + 5]);
    t.same(others(await stream.take({ keepWritable: true })), [23], 'a writable page stays dirty');
    await writeOnce(tiny, 23);
    t.same(
      (await stream.take()).pages.get(23),
      tiny.read(23 * PAGE_BYTES, PAGE_BYTES),
      'with its last write',
    );
    t.same(others(await stream.take()), [], 'until it is protected');
    await writeOnce(tiny, 23);
    t.same(others(await stream.take({ keepWritable: true })), [23], 'its next write is logged');
    await tiny.rounds(16);
    t.same(await tiny.collect(), [16, 23], 'a resync learns of writable pages');
    await writeOnce(tiny, 23);
    t.same(await tiny.collect(), [16, 23], 'and protects them');
    await writeDisk(tiny, 8, CAPACITY / 8);
    await stream.take({ keepWritable: true });
    t.same(others(await stream.take()), [], 'so does a checkpoint under pressure');
  });

  void t.test(`${accelerator}: pressure and stall`, options, async (t) => {
    const rig = await start(t, { accelerator });
    const { tiny, stream } = rig;
    await tiny.status();
    await stream.peer.rings();
    tiny.writePages(Array.from({ length: CAPACITY / 8 }, (_, i) => 16 + i));
    await until('QEMU rings', async () => (await stream.peer.rings()) > 0);
    t.equal(stream.get('pressure'), 1);
    await t.resolves(writeOnce(tiny, 17), 'the guest still runs');
    await stream.take();
    t.equal(stream.get('pressure'), 0);

    await stall(rig);
    await tiny.qmp.execute('system_reset');
    t.ok(await standsStill(tiny), 'stop, cont and reset do not end a stall');
    t.equal(await tiny.status(), 'running');
    t.equal((await stream.take({ waitUs: FOREVER_US })).status, 'taken');
    await t.resolves(tiny.rounds(16), 'a checkpoint does');

    await stall(rig);
    await tiny.qmp.execute('stop');
    await stream.number(0);
    await until('the pressure ends with the stream', async () => stream.get('pressure') === 0);
    t.ok(await standsStill(tiny), 'which does not resume a stopped guest');
    await tiny.qmp.execute('cont');
    await tiny.rounds(16);

    await stream.number(2);
    await stall(rig);
    await tiny.qmp.execute('falcon-freeze');
    t.equal((await stream.take()).status, 'not running');
    tiny.process.kill('SIGTERM');
    t.same(await once(tiny.process, 'exit'), [0, null], 'a stalled QEMU can exit');
  });
}

void t.test('discards and zero writes are ranges', { skip }, async (t) => {
  const { tiny, stream } = await start(t);
  const diskPages = DISK_BYTES / PAGE_BYTES;
  await writeDisk(tiny, 10);
  await diskIo(tiny, `discard 0 ${DISK_BYTES}`);
  await writeDisk(tiny, 100);
  const taken = await stream.take();
  t.same(taken.ranges, [
    [DISK_PAGE, 64],
    [DISK_PAGE + 128, diskPages - 128],
  ]);
  const beside = Array.from({ length: 64 }, (_, at) => DISK_PAGE + 64 + at);
  t.same(others(taken), beside, 'the 256 KiB that got data afterwards are read');
  t.equal(taken.pages.get(DISK_PAGE + 100)?.[0], 7);

  await diskIo(tiny, `write -z -u ${64 * PAGE_BYTES} ${128 * PAGE_BYTES}`);
  const next = await stream.take();
  t.same([next.ranges, others(next)], [[[DISK_PAGE + 64, 128]], []]);
  t.same((await stream.take()).ranges, [], 'a range is reported once');
});

const noLoop = run('losetup', '-f').status === 0 ? false : 'there are no loop devices';
void t.test('zero writes to a block device are ranges too', { skip: skip || noLoop }, async (t) => {
  const { tiny, stream } = await start(t, {}, { device: true });
  await writeDisk(tiny, 10);
  await diskIo(tiny, `write -z 0 ${DISK_BYTES}`);
  await writeDisk(tiny, 70);
  const taken = await stream.take();
  t.equal(taken.status, 'taken');
  const zeroed = taken.ranges.reduce((sum, [, count]) => sum + count, 0);
  t.equal(zeroed + others(taken).length, DISK_BYTES / PAGE_BYTES, 'each page is reported');
  t.same(taken.ranges[0], [DISK_PAGE, 64], 'what got data before is zero too');
  t.equal(taken.pages.get(DISK_PAGE + 70)?.[0], 7, 'what got data afterwards is read');

  await writeDisk(tiny, 512, 128);
  t.same((await stream.take()).ranges, [], 'a range is forgotten once it is reported');
});

void t.test('the guest is stalled by the budget, and a checkpoint may exceed it', { skip }, async (t) => {
  const budget = CAPACITY / 4;
  const { tiny, stream } = await start(t, {}, { budget });
  await writeDisk(tiny, 0, budget + 1);
  await until('the guest is stalled', () => standsStill(tiny));
  t.equal(others(await stream.take()).length, budget + 1);
  await t.resolves(tiny.rounds(16));

  await stream.request({ waitUs: FOREVER_US });
  await tiny.rounds(16);
  t.notOk(stream.answered);
  stream.set('waitUs', 0);
  await stream.peer.ring();
  t.equal((await stream.answer()).status, 'taken', 'falcond can end the wait');

  stream.set('pageLimit', budget / 16);
  await writeDisk(tiny, 0, budget / 16);
  await until('a lower limit stalls the guest too', () => standsStill(tiny));
  t.equal(stream.get('pressure'), 1);
});

void t.test('a checkpoint that several threads copy is whole, or fails', { skip }, async (t) => {
  const { tiny, stream, image } = await start(t, {}, { capacity: 16 * CAPACITY });
  await writeDisk(tiny, 0, DISK_BYTES / PAGE_BYTES);
  truncateSync(image, DISK_BYTES - PAGE_BYTES);
  t.equal((await stream.take()).status, 'failed');
  const content = randomBytes(DISK_BYTES);
  writeFileSync(image, content);
  await writeOnce(tiny, 20);
  const taken = await stream.take();
  const copied = Buffer.concat(others(taken).map((page) => taken.pages.get(page)!));
  t.ok(copied.equals(Buffer.concat([tiny.read(20 * PAGE_BYTES, PAGE_BYTES), content])));
});

void t.test('a checkpoint tells whether the guest has flushed or written through', { skip }, async (t) => {
  const stream = await Stream.start(t, peer, CAPACITY);
  const directory = temporaryDirectory(t);
  const [filename, path] = [join(directory, 'disk'), join(directory, 'state')];
  writeFileSync(filename, Buffer.alloc(mebibyte));
  const disk = JSON.stringify({ driver: 'file', 'node-name': 'disk', filename });
  const machine = await makeLab(t).startMachine(`tap,id=n0,${stream.tap}`, [
    ...['-blockdev', disk, '-device', 'ide-hd,id=blk,bus=ide.0,drive=disk'],
  ]);
  await machine.execute('falcon-dirty-start', { disks: ['disk'] });
  const write = (): Promise<unknown> =>
    machine.execute('human-monitor-command', { 'command-line': 'qemu-io -d blk "write -q 0 4096"' });
  const flushes = async (act: () => Promise<unknown>): Promise<boolean> => {
    await act();
    t.equal((await stream.take()).status, 'taken');
    return stream.get('unflushed') === 0;
  };
  t.notOk(await flushes(write));
  await machine.execute('stop');
  await machine.execute('falcon-save-state', { path });
  await machine.execute('falcon-load-state', { path });
  await machine.execute('cont');
  t.notOk(await flushes(write), 'a loaded state says that the write cache is on');
  t.ok(await flushes(() => machine.qtestCommand('outb 0x1f7 0xe7')), 'FLUSH CACHE');
  t.notOk(await flushes(write));
  await machine.qtestCommand('outb 0x1f1 0x82');
  t.ok(await flushes(() => machine.qtestCommand('outb 0x1f7 0xef')), 'the write cache is turned off');
  t.ok(await flushes(write));
});

void t.test(
  'a checkpoint has a flush in flight, and the guest that loads it repeats it',
  { skip },
  async (t) => {
    const [slot, writeCache, flushType, [headerAt, statusAt]] = [9, 1 << 9, 4, [2 * mebibyte, 3 * mebibyte]];
    const stream = await Stream.start(t, peer, 2048);
    const directory = temporaryDirectory(t);
    const [filename, path, ram] = [join(directory, 'disk'), join(directory, 'state'), join(directory, 'ram')];
    writeFileSync(filename, Buffer.alloc(mebibyte));
    const file = { driver: 'blkdebug', image: { driver: 'file', filename } };
    const machine = await makeLab(t).startMachine(`tap,id=n0,${stream.tap}`, [
      ...['-object', `memory-backend-file,id=ram,size=64M,share=on,mem-path=${ram}`],
      ...['-machine', 'memory-backend=ram'],
      ...['-blockdev', JSON.stringify({ driver: 'raw', 'node-name': 'disk', file })],
      ...['-device', `virtio-blk-pci,id=blk,addr=${slot},drive=disk`],
    ]);
    const debug = (command: string): Promise<unknown> =>
      machine.execute('human-monitor-command', { 'command-line': `qemu-io -d ${DEVICE} "${command}"` });
    const disk = new VirtioDevice(machine, slot);
    await disk.open(writeCache, 1);
    await disk.write(headerAt, Buffer.concat([Buffer.of(flushType)], 16));
    const beginFlush = async (): Promise<void> => {
      await debug('break flush_to_os held');
      await disk.post(0, [
        { address: headerAt, bytes: 16 },
        { address: statusAt, bytes: 1, deviceWrites: true },
      ]);
    };
    await machine.execute('falcon-dirty-start', { disks: ['disk'] });
    await stream.number(1);
    await stream.take();

    await beginFlush();
    await pause(1500);
    await stream.request();
    await pause(100);
    t.notOk(stream.answered, 'a flush that hangs holds up the checkpoint');
    await debug('resume held');
    await stream.answer();

    t.equal((await stream.offer(occasions.flush, beginFlush)).status, 'taken');
    t.strictSame([await disk.used(0), stream.get('flushing'), stream.get('unflushed')], [1, 1, 0]);
    writeFileSync(path, stream.devices);
    const memory = readFileSync(ram);
    await debug('resume held');
    await stream.take({ waitUs: 20_000 });
    await machine.execute('stop');
    t.strictSame([await disk.used(0), stream.get('unflushed')], [2, 1]);

    writeFileSync(ram, memory, { flag: 'r+' });
    for (const command of ['falcon-load-state', 'falcon-test-state', 'falcon-load-state'])
      await machine.execute(command, { path });
    t.ok(readFileSync(ram).equals(memory), 'loads write no memory');
    await machine.execute('cont');
    await until('the flush completes', async () => (await disk.used(0)) > 1);
    await machine.execute('stop');
    t.equal(await disk.used(0), 2, 'once');
  },
);

void t.test('held disks start no write while checkpoints go on, and lose none', { skip }, async (t) => {
  const [slot, writeCache, headerBytes, sectorsApart] = [9, 1 << 9, 16, 16];
  const stream = await Stream.start(t, peer, CAPACITY);
  const filename = join(temporaryDirectory(t), 'disk');
  writeFileSync(filename, Buffer.alloc(mebibyte));
  const machine = await makeLab(t).startMachine(`tap,id=n0,${stream.tap}`, [
    ...['-blockdev', JSON.stringify({ driver: 'file', 'node-name': 'disk', filename })],
    ...['-device', `virtio-blk-pci,addr=${slot},drive=disk`],
  ]);
  const disk = new VirtioDevice(machine, slot);
  await disk.open(writeCache, 1);
  await machine.execute('falcon-dirty-start', { disks: ['disk'] });
  stream.set('holdDisks', 1);
  await stream.number(1);
  await stream.take();
  const contents = Array.from({ length: 8 }, () => randomBytes(PAGE_BYTES));
  for (const [at, content] of contents.entries()) {
    const request = Buffer.concat([Buffer.alloc(headerBytes), content]);
    request.writeUInt32LE(1);
    request.writeUInt32LE(at * sectorsApart, 8);
    const [address, bytes] = [(2 + at) * mebibyte, request.length];
    await disk.write(address, request);
    await disk.post(0, [
      { address, bytes },
      { address: address + bytes, bytes: 1, deviceWrites: true },
    ]);
  }
  t.equal((await stream.take()).status, 'taken');
  t.equal(await disk.used(0), 0);
  stream.set('holdDisks', 0);
  await stream.peer.ring();
  await until('the writes complete', async () => (await disk.used(0)) === contents.length);
  t.same([...(await stream.take()).pages.values()].slice(-contents.length), contents);
});

/** Reaches memory that has no file, such as a ROM. */
async function writeUnlogged(tiny: Tiny, address: number, bytes: Buffer): Promise<void> {
  const answer = await tiny.qmp.execute('human-monitor-command', { 'command-line': `gpa2hva ${address}` });
  const memory = openSync(`/proc/${tiny.process.pid}/mem`, 'r+');
  writeSync(memory, bytes, 0, bytes.length, Number(/ is (0x\w+)/.exec(answer as string)![1]));
  closeSync(memory);
}

void t.test('the audit names writes that no log has, and adds them', { skip }, async (t) => {
  const { tiny, stream } = await start(t);
  await startAudit(tiny.qmp, 3);
  await stream.take();
  await tiny.rounds(16);
  await stream.take();
  t.match(await auditResult(tiny.qmp), { remaining: 2, audited: 1, differences: 0 });

  const planted = randomBytes(PAGE_BYTES);
  tiny.write(0x123 * PAGE_BYTES, planted);
  await writeUnlogged(tiny, 0xffff8000, planted);
  t.same((await stream.take()).pages.get(0x123), planted);
  t.ok(stream.devices.includes(planted));
  await stream.take();
  tiny.write(0x124 * PAGE_BYTES, planted);
  t.same(others(await stream.take()), [], 'it ends by itself');
  const examples = ['RAM page 0x123', 'pc.bios page 0x8'];
  t.same(await auditResult(tiny.qmp), { remaining: 0, audited: 3, resting: 0, differences: 2, examples });
});

void t.test('the audit refuses a large guest', { skip }, async (t) => {
  await t.rejects(startAudit(new Tiny(t, { qemu, memoryMiB: 1025 }).qmp), { code: 'GUEST_WRONG_STATE' });
});

void t.test('a request that is refused consumes nothing', { skip }, async (t) => {
  const { tiny, stream, image } = await start(t);
  t.equal(stream.get('version'), 1);
  await writeOnce(tiny, 20);
  await stream.request({ waitUs: FOREVER_US });
  await tiny.rounds(16);
  t.notOk(stream.answered, 'the guest is not idle');
  await tiny.qmp.execute('stop');
  t.equal((await stream.answer()).status, 'not running');
  await tiny.qmp.execute('cont');

  await writeDisk(tiny, 5);
  truncateSync(image, 0);
  t.equal((await stream.take()).status, 'failed', 'the disk cannot be read');
  truncateSync(image, DISK_BYTES);
  t.same(others(await stream.take({ waitUs: 1000 })), [20, DISK_PAGE + 5]);

  await writeDisk(tiny, 0, CAPACITY - 1);
  t.equal((await stream.take({ allDevices: true })).status, 'too large', 'device pages count');
  t.equal((await tiny.collect()).filter((page) => page >= DISK_PAGE).length, CAPACITY - 1);

  await tiny.qmp.execute('falcon-dirty-stop');
  t.equal((await stream.take()).status, 'failed', 'the log is off');
  await tiny.qmp.execute('falcon-dirty-start');
  t.equal((await stream.take()).status, 'failed', 'the stream has missed writes');
  await stream.number(2);
  t.equal((await stream.take()).status, 'taken');
});

void t.test(
  'the guest runs and frames move while a disk request delays a checkpoint',
  { skip },
  async (t) => {
    const second = await Stream.start(t, peer, 0);
    const { tiny, stream } = await start(t, { more: ['-netdev', `tap,id=n1,${second.tap}`] });
    await diskIo(tiny, 'break write_aio held');
    await diskIo(tiny, `aio_write -P 9 0 ${PAGE_BYTES}`);
    await stream.request();
    for (const [i, { peer }] of [stream, second].entries()) {
      await peer.pushMany(0, i + 1, 120);
      await until('the frames are delivered', async () => (await peer.state('deliver')).consumed === i + 1);
    }
    await tiny.rounds(16);
    t.notOk(stream.answered);
    await diskIo(tiny, 'resume held');
    t.same((await stream.answer()).pages.get(DISK_PAGE), Buffer.alloc(PAGE_BYTES, 9));
    t.same([stream.get('deliverHead'), second.get('deliverHead')], [128, 256], 'each NIC has its position');
  },
);

void t.test("under a backup's filter node and the throttle", { skip }, async (t) => {
  const { tiny, stream } = await start(t);
  const target = { driver: 'null-co', size: DISK_BYTES };
  await tiny.qmp.execute('blockdev-add', {
    driver: 'copy-before-write',
    'node-name': 'cbw',
    file: 'disk',
    target,
  });
  await tiny.qmp.execute('qom-set', { path: DEVICE, property: 'drive', value: 'cbw' });
  await tiny.qmp.execute('falcon-throttle', { percent: 80 });
  await writeDisk(tiny, 1);
  t.same((await stream.take()).pages.get(DISK_PAGE + 1), Buffer.alloc(PAGE_BYTES, 7));
  await t.resolves(tiny.rounds(16));
});

void t.test('a staging area with bad bounds is refused', { skip }, async (t) => {
  const numbersAt = PAGE_BYTES + 3 * RING_BYTES;
  const cases: [Field, number][] = [
    ['capacity', CAPACITY + 1],
    ['capacity', 2 ** 61],
    ['numbersOffset', 0],
    ['numbersOffset', numbersAt + 8],
    ['numbersOffset', PAGE_BYTES],
    ['pagesOffset', numbersAt],
    ['pagesOffset', 2 ** 64 - PAGE_BYTES],
  ];
  for (const [field, value] of cases) {
    const stream = await Stream.start(t, peer, CAPACITY);
    stream.set(field, value);
    const tiny = attach(t, stream);
    await once(tiny.process, 'close');
    t.match(tiny.stderr, /the staging area of '.*' has bad bounds/, `${field} ${value}`);
  }
  const [first, second] = [await Stream.start(t, peer, CAPACITY), await Stream.start(t, peer, CAPACITY)];
  const tiny = attach(t, first, { more: ['-netdev', `tap,id=n1,${second.tap}`] });
  await once(tiny.process, 'close');
  t.match(tiny.stderr, /offers a second staging area/);
});

void t.test('device pages: only what changed, including flash', { skip }, async (t) => {
  const lab = makeLab(t);
  const directory = temporaryDirectory(t);
  const [flash, path] = [join(directory, 'flash'), join(directory, 'state')];
  const flashPages = 128;
  writeFileSync(flash, Buffer.alloc(flashPages * PAGE_BYTES, 0xff));
  const stream = await Stream.start(t, peer, CAPACITY);
  const machine = await lab.startMachine(`tap,id=n0,${stream.tap}`, [
    '-drive',
    `if=pflash,format=raw,file=${flash}`,
  ]);
  await machine.execute('falcon-dirty-start');
  const all = (await stream.take()).devicePages;
  t.ok(all > flashPages);
  t.ok((await stream.take()).devicePages < 8);
  t.equal((await stream.take({ allDevices: true })).devicePages, all);

  const [program, value, readArray] = [0x10, 0x5a, 0xff];
  for (const byte of [program, value, readArray])
    await machine.qtestCommand(`writeb ${2 ** 32 - flashPages * PAGE_BYTES} ${byte}`);
  t.ok((await stream.take()).devicePages < 8);
  const block = parseState(stream.devices).blocks.find(({ idstr }) => idstr.endsWith('flash0'));
  t.equal(block?.pages[0]?.data[0], value);
  await machine.execute('query-status');
  t.same(machine.events, [], 'a checkpoint sends no event');

  writeFileSync(path, stream.devices);
  await machine.execute('stop');
  await machine.execute('falcon-load-state', { path });
  await machine.execute('falcon-load-state', { path });
  await t.resolves(machine.execute('cont'), 'a machine with flash starts after two loads');
});

void t.test(
  "after a load the guest's flush reaches an image that QEMU has not written",
  { skip },
  async (t) => {
    const directory = temporaryDirectory(t);
    const [filename, path] = [join(directory, 'disk'), join(directory, 'state')];
    writeFileSync(filename, Buffer.alloc(mebibyte));
    // An fsync shows as an error.
    const file = {
      driver: 'blkdebug',
      'inject-error': [{ event: 'flush_to_disk' }],
      image: { driver: 'file', filename },
    };
    const machine = await makeLab(t).startMachine('hubport,id=n0,hubid=0', [
      ...['-blockdev', JSON.stringify({ driver: 'raw', 'node-name': 'disk', file })],
      ...['-device', 'ide-hd,bus=ide.0,drive=disk'],
    ]);
    const ide = { port: 0x1f7, flush: 0xe7, busy: 0x80, error: 0x01 };
    const shows = async (bit: number): Promise<boolean> =>
      (Number(await machine.qtestCommand(`inb ${ide.port}`)) & bit) !== 0;
    const fsyncs = async (): Promise<boolean> => {
      await machine.qtestCommand(`outb ${ide.port} ${ide.flush}`);
      await until('the flush ends', async () => !(await shows(ide.busy)));
      return shows(ide.error);
    };
    t.notOk(await fsyncs());
    await machine.execute('stop');
    await machine.execute('falcon-save-state', { path });
    await machine.execute('falcon-load-state', { path });
    await machine.execute('cont');
    t.ok(await fsyncs());
  },
);
