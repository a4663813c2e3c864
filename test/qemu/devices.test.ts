// VGA and AHCI under checkpoints. The test itself is their driver, through qtest.
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import t, { type Test } from 'tap';

import { mebibyte } from '../../src/lib/disks.js';
import { temporaryDirectory } from '../support/directory.js';
import { buildPeer, cannotRun, makeLab } from './lab.js';
import { until } from './lines.js';
import type { Machine } from './machine.js';
import { composeState, parseState } from './state-file.js';
import { Stream } from './stream.js';
import { PAGE_BYTES } from './tiny.js';

t.setTimeout(300_000);
const skip = cannotRun();
const peer = buildPeer(temporaryDirectory(t));

const SLOT = 5;
const BAR_AT = 0xe000_0000;

/** `bar`: the register that gets the address BAR_AT. */
async function start(t: Test, bar: number, more: string[]): Promise<{ machine: Machine; stream: Stream }> {
  const stream = await Stream.start(t, peer, 2048);
  const machine = await makeLab(t).startMachine(`tap,id=n0,${stream.tap}`, more);
  const [command, memoryAndBusMaster] = [4, 6];
  for (const [register, value] of [
    [0x10 + 4 * bar, BAR_AT],
    [command, memoryAndBusMaster],
  ] as const) {
    await machine.qtestCommand(`outl 0xcf8 ${0x8000_0000 + (SLOT << 11) + register}`);
    await machine.qtestCommand(`outl 0xcfc ${value}`);
  }
  return { machine, stream };
}

void t.test('a checkpoint carries only the pages of video RAM that changed', { skip }, async (t) => {
  const { machine, stream } = await start(t, 0, ['-device', `VGA,vgamem_mb=4,addr=${SLOT}`]);
  const drawn = (): number[] =>
    parseState(stream.devices)
      .blocks.find(({ idstr }) => idstr.endsWith('vga.vram'))!
      .pages.flatMap(({ index, data }) => (data.some(Boolean) ? [index] : []));
  await machine.qtestCommand(`memset ${BAR_AT + 100 * PAGE_BYTES} ${200 * PAGE_BYTES} 0x11`);
  await machine.execute('falcon-dirty-start');
  await stream.take();

  for (const [value, count] of [
    [0x22, 201],
    [0, 200],
  ] as const) {
    await machine.qtestCommand(`writeb ${BAR_AT + 7 * PAGE_BYTES} ${value}`);
    t.ok((await stream.take()).devicePages < 10, 'the pages behind it do not move');
    t.equal(drawn().length, count);
    t.ok(composeState(parseState(stream.devices)).equals(stream.devices), 'the checksum is right');
  }

  const vbe = { width: 1, height: 2, depth: 3, enable: 4 };
  for (const [register, value] of [
    [vbe.width, 800],
    [vbe.height, 600],
    [vbe.depth, 32],
    [vbe.enable, 1],
  ]) {
    await machine.qtestCommand(`outw 0x1ce ${register}`);
    await machine.qtestCommand(`outw 0x1cf ${value}`);
  }
  await stream.take();
  t.same(drawn(), [], 'a new mode clears the screen');
});

/** Port 0 of the controller, and the places of its structures in RAM. */
const port = { list: 0x100, fis: 0x108, command: 0x118, issue: 0x138 } as const;
const ram = { list: 0x10_0000, fis: 0x10_1000, table: 0x10_2000, data: 0x10_3000 } as const;

/** A SATA disk whose command slot 0 holds a write of its first sector. */
async function startAhci(
  t: Test,
  more: string[] = [],
): Promise<Awaited<ReturnType<typeof start>> & { image: string }> {
  const image = join(temporaryDirectory(t), 'disk');
  writeFileSync(image, Buffer.alloc(mebibyte));
  const rig = await start(t, 5, [
    ...['-blockdev', `driver=raw,node-name=disk,file.driver=file,file.filename=${image}`],
    ...['-device', `ich9-ahci,id=sata,addr=${SLOT}`, '-device', 'ide-hd,bus=sata.0,drive=disk'],
    ...more,
  ]);
  const [registerFis, writeDma, lba, oneRegion, writes, fisWords, startAndReceive] = [
    0x8027,
    0xca,
    0x40,
    1 << 16,
    0x40,
    5,
    0x11,
  ];
  const words = [
    [ram.list, oneRegion + writes + fisWords],
    [ram.list + 8, ram.table],
    [ram.table, registerFis + (writeDma << 16)],
    [ram.table + 4, lba * 2 ** 24],
    [ram.table + 12, 1],
    [ram.table + 0x80, ram.data],
    [ram.table + 0x8c, 511],
    [ram.data, 0x5a],
    [BAR_AT + port.list, ram.list],
    [BAR_AT + port.fis, ram.fis],
    [BAR_AT + port.command, startAndReceive],
  ];
  for (const [address, value] of words) await rig.machine.qtestCommand(`writel ${address} ${value}`);
  return { ...rig, image };
}

const issue = (machine: Machine): Promise<unknown> => machine.qtestCommand(`writel ${BAR_AT + port.issue} 1`);

const isPending = async (machine: Machine): Promise<boolean> =>
  Number(await machine.qtestCommand(`readl ${BAR_AT + port.issue}`)) !== 0;

void t.test("AHCI's writes to its command list and FIS area are in the checkpoint", { skip }, async (t) => {
  const { machine, stream } = await startAhci(t);
  await machine.execute('falcon-dirty-start');
  await stream.take();
  await issue(machine);
  await until('the write ends', async () => !(await isPending(machine)));
  const { pages } = await stream.take();
  t.same([...pages.keys()], [ram.list / PAGE_BYTES, ram.fis / PAGE_BYTES]);
});

void t.test('a loaded AHCI command waits until the guest runs', { skip }, async (t) => {
  const { machine, image } = await startAhci(t);
  const path = join(temporaryDirectory(t), 'state');
  await machine.execute('stop');
  await issue(machine);
  await machine.execute('falcon-save-state', { path });
  await machine.execute('falcon-load-state', { path });
  await machine.execute('falcon-load-state', { path });
  // This would wait for a write that had begun.
  await machine.execute('stop');
  t.same([await isPending(machine), readFileSync(image)[0]], [true, 0]);
  await machine.execute('cont');
  await until('the write ends', async () => !(await isPending(machine)));
  t.equal(readFileSync(image)[0], 0x5a);
});

/** Runs the command in slot 0. `fis`: its first word. */
async function runAta(machine: Machine, fis: number): Promise<void> {
  await machine.qtestCommand(`writel ${ram.table} ${fis}`);
  await issue(machine);
  await until('the command ends', async () => !(await isPending(machine)));
}

const [setFeatures, disableWriteCache] = [0xef, 0x82];
const ata = {
  write: 0x8027 + (0xca << 16),
  cacheOff: 0x8027 + (setFeatures << 16) + disableWriteCache * 2 ** 24,
} as const;

/** Whether the checkpoint after a write tells the backups to make it durable. */
async function writesThrough({ machine, stream }: Awaited<ReturnType<typeof start>>): Promise<boolean> {
  await machine.execute('falcon-dirty-start', { disks: ['disk'] });
  await stream.take();
  await runAta(machine, ata.write);
  await stream.take();
  return stream.get('unflushed') === 0;
}

for (const cacheOff of [false, true]) {
  void t.test(
    `a write cache that is ${cacheOff ? 'off' : 'on'} stays so in another QEMU`,
    { skip },
    async (t) => {
      const [source, target] = [await startAhci(t), await startAhci(t)];
      const path = join(temporaryDirectory(t), 'state');
      if (cacheOff) await runAta(source.machine, ata.cacheOff);
      for (const { machine } of [source, target]) await machine.execute('stop');
      await source.machine.execute('falcon-save-state', { path });
      await target.machine.execute('falcon-load-state', { path });
      await target.machine.execute('cont');
      t.match(await target.machine.execute('query-block'), [
        { inserted: { cache: { writeback: !cacheOff } } },
      ]);
      t.equal(await writesThrough(target), cacheOff);
    },
  );
}

/** Returns the saved state. The target runs then. */
async function move(t: Test, source: Machine, target: Machine): Promise<Buffer> {
  const path = join(temporaryDirectory(t), 'state');
  for (const machine of [source, target]) await machine.execute('stop');
  await source.execute('falcon-save-state', { path });
  await target.execute('falcon-load-state', { path });
  await target.execute('cont');
  return readFileSync(path);
}

void t.test("a disk's SMART log is the same in another QEMU", { skip }, async (t) => {
  const [{ machine: source }, { machine: target }] = [await startAhci(t), await startAhci(t)];
  const [smart, selfTest, readLog, short, selfTestLog, signature] = [0xb0, 0xd4, 0xd5, 1, 6, 0x40c24f00];
  const run = async (machine: Machine, feature: number, subject: number): Promise<void> => {
    await machine.qtestCommand(`writel ${ram.list} ${(1 << 16) + 5}`);
    await machine.qtestCommand(`writel ${ram.table + 4} ${signature + subject}`);
    await runAta(machine, 0x8027 + (smart << 16) + feature * 2 ** 24);
  };
  await run(source, selfTest, short);
  await move(t, source, target);
  await run(target, readLog, selfTestLog);
  const newestEntry = 508;
  t.equal(Number(await target.qtestCommand(`readb ${ram.data + newestEntry}`)), 1);
});

void t.test('a Cirrus blit that is under way ends in another QEMU', { skip }, async (t) => {
  const card = ['-device', `cirrus-vga,addr=${SLOT}`];
  const [{ machine: source }, { machine: target }] = [await start(t, 0, card), await start(t, 0, card)];
  const register = { width: 0x20, height: 0x22, pitch: 0x24, mode: 0x30, status: 0x31, operation: 0x32 };
  const [fromCpu, copy, go, busy] = [4, 0x0d, 2, 1];
  for (const [index, value] of [
    [register.width, 7],
    [register.height, 1],
    [register.pitch, 16],
    [register.mode, fromCpu],
    [register.operation, copy],
    [register.status, go],
  ] as const)
    await source.qtestCommand(`outw 0x3ce ${index + (value << 8)}`);
  for (const word of [1, 2, 3]) await source.qtestCommand(`writel ${BAR_AT} ${word}`);
  await move(t, source, target);
  await target.qtestCommand(`writel ${BAR_AT} 4`);
  await target.qtestCommand(`outb 0x3ce ${register.status}`);
  t.equal(Number(await target.qtestCommand('inb 0x3cf')) & busy, 0);
  const read = async (at: number): Promise<number> =>
    Number(await target.qtestCommand(`readl ${BAR_AT + at}`));
  t.same([await read(0), await read(4), await read(16), await read(20)], [1, 2, 3, 4]);
});

void t.test('a disk writes through if the state lacks its write cache', { skip }, async (t) => {
  const rig = await startAhci(t);
  const path = join(temporaryDirectory(t), 'state');
  await rig.machine.execute('stop');
  await rig.machine.execute('falcon-save-state', { path });
  const state = parseState(readFileSync(path));
  const migrated = state.devices.subarray(0, state.devices.lastIndexOf('FMOR'));
  const devices = Buffer.concat([migrated, Buffer.from('FMOR\0\0\0\0')]);
  writeFileSync(path, composeState({ ...state, devices }));
  await rig.machine.execute('falcon-load-state', { path });
  await rig.machine.execute('cont');
  t.ok(await writesThrough(rig));
});

void t.test('a test load finds a state that does not fit, and runs no command', { skip }, async (t) => {
  const { machine, image } = await startAhci(t, [
    ...['-object', 'memory-backend-memfd,id=ram,size=64M,share=on', '-machine', 'memory-backend=ram'],
  ]);
  const [path, wrong] = ['state', 'wrong'].map((name) => join(temporaryDirectory(t), name)) as [
    string,
    string,
  ];
  await machine.execute('stop');
  await issue(machine);
  await machine.execute('falcon-save-state', { path });
  await t.rejects(machine.execute('falcon-test-state', { path }), /not passive/);
  await machine.execute('falcon-load-state', { path });
  const state = parseState(readFileSync(path));
  for (const damaged of [
    { sections: state.sections.slice(1) },
    { devices: state.devices.subarray(0, 2000) },
    { devices: Buffer.from(state.devices.toString('latin1').replace(/(?<=FMOR[^]{5})@/, '/'), 'latin1') },
  ]) {
    writeFileSync(wrong, composeState({ ...state, ...damaged }));
    await t.rejects(machine.execute('falcon-test-state', { path: wrong }), /GUEST_STATE_INVALID/);
    await machine.execute('falcon-test-state', { path });
  }
  t.equal(readFileSync(image)[0], 0);
  await machine.execute('falcon-load-state', { path });
  await machine.execute('cont');
  await until('the write ends', async () => !(await isPending(machine)));
  t.equal(readFileSync(image)[0], 0x5a, 'the guest can still be activated');
});
