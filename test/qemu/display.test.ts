// The display of a real QEMU behind the console socket. The guest is the BIOS, which finds nothing to boot.
import { closeSync, openSync, readSync } from 'node:fs';
import { connect } from 'node:net';
import { join } from 'node:path';

import t from 'tap';

import { type ConsoleConnection, type ConsoleRequest, requestConsole } from '../../src/api/admin/console.js';
import { newHardware } from '../../src/api/config/hardware-config.js';
import { startConsoleServer } from '../../src/daemon/console/console-server.js';
import { ByteReader } from '../../src/lib/byte-reader.js';
import { streamPair } from '../../src/lib/stream-pair.js';
import { VncRelay } from '../../src/operations/observe/console-relay.js';
import { Viewer } from '../support/consoles.js';
import { temporaryDirectory } from '../support/directory.js';
import { Host } from './host.js';
import { cannotRun } from './lab.js';
import { until } from './lines.js';

t.setTimeout(300_000);
const PATIENCE_MS = 120_000;

/** In the BIOS data area: the row of the cursor, and the keyboard buffer, with two bytes for each key. */
const BIOS = { cursorRow: 0x451, keys: 0x41e } as const;

void t.test('keys reach the guest, also across a pause', { skip: cannotRun() }, async (t) => {
  const directory = temporaryDirectory(t);
  const host = new Host(t, {
    ...{ kernel: null, initrd: null, ready: 'started', memoryMiB: 32 },
    ...{ hardware: newHardware('bios'), vncSocket: join(directory, 'v,nc.sock') },
  });
  const { guest } = host;
  await guest.start(host);
  const ram = openSync(host.ram, 'r');
  t.teardown(() => closeSync(ram));
  const byteAt = (address: number): number => {
    const byte = Buffer.alloc(1);
    readSync(ram, byte, 0, 1, address);
    return byte.readUInt8();
  };
  const typed = (): string => String.fromCharCode(...[0, 2, 4].map((at) => byteAt(BIOS.keys + at)));
  let barriers = 0;
  let attempts = 0;
  const path = join(directory, 'tty.sock');
  const server = await startConsoleServer(
    path,
    {
      current: () => guest.console,
      isVm: () => true,
      bootOp: () => 1,
      barrier: () => Promise.resolve(++barriers > 0),
      betweenPauses: (work) => work().finally(() => attempts++),
    },
    (text) => t.fail(text),
  );
  t.teardown(() => server.close());
  const open = (method: ConsoleRequest['method']): Promise<ConsoleConnection> =>
    requestConsole(connect(path), { method, params: {} }, PATIENCE_MS);
  const screenshot = async (): Promise<Buffer> => {
    const { stream, bytes = 0 } = await open('screenshot');
    return new ByteReader(stream).read(bytes).finally(() => stream.destroy());
  };
  // The text mode is 720 pixels wide.
  await until(
    'the BIOS has a screen',
    async () => (await screenshot()).readUInt32BE(16) === 720,
    PATIENCE_MS,
  );
  // Until then it resets the keyboard, and takes keys for its menu.
  const boots = async (): Promise<boolean> => byteAt(BIOS.cursorRow) >= 3;
  await until('the BIOS tries to boot', boots, PATIENCE_MS);

  const [viewerEnd, relayEnd] = streamPair();
  const relay = new VncRelay(relayEnd);
  void relay.readUser();
  void relay.readGuest((await open('vnc')).stream);
  const viewer = await Viewer.connect(viewerEnd);
  t.ok(await viewer.hasFullScreens(1));
  t.equal(barriers, 0, 'watching is no input');

  await guest.pause();
  viewer.type('abc');
  await until('the keys wait', async () => attempts > 2, PATIENCE_MS);
  t.equal(barriers, 0);
  await guest.resume();
  await until('the guest has them', async () => typed() === 'abc' && barriers === 6, PATIENCE_MS);
  t.equal(viewer.failure, null);
});
