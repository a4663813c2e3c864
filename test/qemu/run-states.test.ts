// QEMU's run states, and what a guest can start that outlasts a pause. The test is the guest's driver, through qtest.
import { once } from 'node:events';
import { createServer, type Socket } from 'node:net';
import { join } from 'node:path';

import t from 'tap';

import { runStates } from '../../src/adapters/qemu/run-states.js';
import { temporaryDirectory } from '../support/directory.js';
import { cannotRun, makeLab } from './lab.js';
import { until } from './lines.js';
import type { Machine } from './machine.js';
import { guestImage } from './redis-guest.js';

t.setTimeout(300_000);

const SERIAL_SLOT = 5;
/** An ordinary reset loads the ELF kernel here again. */
const IMAGE_AT = 0x100_0000;

async function writeConfig(
  machine: Machine,
  [slot, fn]: [number, number],
  register: number,
  value: number,
): Promise<void> {
  await machine.qtestCommand(`outl 0xcf8 ${0x8000_0000 + (slot << 11) + (fn << 8) + register}`);
  await machine.qtestCommand(`outl 0xcfc ${value}`);
}

/** Enters S3 through the PIIX4's power management registers. */
async function suspend(machine: Machine): Promise<void> {
  await writeConfig(machine, [1, 3], 0x40, 0x601);
  await writeConfig(machine, [1, 3], 0x80, 1);
  await machine.qtestCommand('outw 0x604 0x2400');
}

/** Sends one buffer on port 1 of a legacy virtio-serial device. Returns the address of the used ring's index. */
async function sendOnPort(machine: Machine, bytes: number): Promise<number> {
  const [io, ring, queue] = [0xc000, 0x10_0000, 5];
  await writeConfig(machine, [SERIAL_SLOT, 0], 0x10, io);
  await writeConfig(machine, [SERIAL_SLOT, 0], 0x04, 5);
  await machine.qtestCommand(`outw ${io + 14} ${queue}`);
  const entries = Number(await machine.qtestCommand(`inw ${io + 12}`));
  const available = ring + entries * 16;
  const used = Math.ceil((available + 6 + entries * 2) / 4096) * 4096;
  const setUp = [`outl ${io + 8} ${ring / 4096}`, `outb ${io + 18} 7`];
  const descriptor = [`writeq ${ring} 0x200000`, `writel ${ring + 8} ${bytes}`];
  const offer = [`writew ${available + 2} 1`, `outw ${io + 16} ${queue}`];
  for (const command of [...setUp, ...descriptor, ...offer]) await machine.qtestCommand(command);
  return used + 2;
}

void t.test('a machine that is attached to falcond', { skip: cannotRun() }, async (t) => {
  const path = join(temporaryDirectory(t), 'port');
  const server = createServer({ pauseOnConnect: true }).listen(path).unref();
  const connected = once(server, 'connection') as Promise<[Socket]>;
  const lab = makeLab(t);
  await lab.startPeer();
  const machine = await lab.startMachine(lab.netdev, [
    ...['-chardev', `socket,id=port,path=${path}`],
    ...['-m', '256', '-kernel', guestImage().kernel],
    ...[
      '-device',
      `virtio-serial-pci,addr=${SERIAL_SLOT},ioeventfd=off`,
      '-device',
      'virtserialport,chardev=port',
    ],
  ]);
  const [port] = await connected;
  t.teardown(() => [port.destroy(), server.close()]);

  await t.test('has no run state without a handling', async (t) => {
    const schema = (await machine.execute('query-qmp-schema')) as { values?: string[] }[];
    const states = schema.find(({ values }) => values?.includes('prelaunch'))!.values!;
    t.same(states.sort(), Object.keys(runStates).sort());
  });

  await t.test('does not continue a throttled port while it is paused', async (t) => {
    const usedAt = await sendOnPort(machine, 2 * 2 ** 20);
    const used = async (): Promise<number> => Number(await machine.qtestCommand(`readw ${usedAt}`));
    await machine.execute('stop');
    await once(port.resume(), 'data');
    // Each is an iteration of QEMU's main loop.
    for (let rounds = 0; rounds < 200; rounds++) await used();
    t.equal(await used(), 0);
    await machine.execute('cont');
    await until('the buffer is sent', async () => (await used()) === 1);
  });

  await t.test('wakes as it suspends, also if a pause overtakes that', async (t) => {
    await machine.qtestCommand(`writel ${IMAGE_AT} 7`);
    for (const [command, status] of [
      ['cont', 'running'],
      ['stop', 'paused'],
    ] as const) {
      await machine.execute(command);
      await suspend(machine);
      t.match(await machine.execute('query-status'), { status });
      t.ok(machine.events.splice(0).includes('WAKEUP'));
      t.equal(Number(await machine.qtestCommand(`readl ${IMAGE_AT}`)), 7, 'its memory is kept');
    }
  });
});
