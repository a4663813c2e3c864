/** A hang, a flood and an exception on the display, between a mock of QEMU's VNC server and a console client. */
import { once } from 'node:events';
import { connect, createServer, type Socket } from 'node:net';
import { join } from 'node:path';

import t, { type Test } from 'tap';

import { type ConsoleParts, QemuConsole } from '../../src/adapters/qemu/qemu-console.js';
import { requestConsole } from '../../src/api/admin/console.js';
import { startConsoleServer } from '../../src/daemon/console/console-server.js';
import { InputLedger } from '../../src/daemon/console/console-session.js';
import { bounds } from '../../src/lib/bounds.js';
import { ByteReader } from '../../src/lib/byte-reader.js';
import { greetViewer } from '../../src/lib/rfb.js';
import { temporaryDirectory } from '../support/directory.js';
import { planted } from '../support/jobs.js';
import { MockClock } from '../support/mock-clock.js';

async function displayRig(t: Test) {
  const clock = new MockClock(t);
  const directory = temporaryDirectory(t);
  const [vncSocket, path] = [join(directory, 'vnc'), join(directory, 'console')];
  const vnc = createServer((socket) => socket.on('error', () => socket.destroy())).listen(vncSocket);
  const qmp = { execute: () => Promise.resolve({ running: true }) };
  const qemu = new QemuConsole({ qmp, vncSocket } as unknown as ConsoleParts);
  const warnings: string[] = [];
  const guest = {
    current: () => qemu,
    isVm: () => true,
    bootOp: () => 1,
    barrier: planted,
    betweenPauses: planted,
  };
  const server = await startConsoleServer(path, guest, (text) => warnings.push(text));
  t.teardown(() => [server.close(), vnc.close()]);
  const request = async () => {
    const reply = requestConsole(connect(path), { method: 'vnc', params: {} }, 100 * bounds.qmpRequestMs);
    const [display] = (await once(vnc, 'connection')) as [Socket];
    t.teardown(() => display.destroy());
    return { reply, display };
  };
  const attach = async () => {
    const { reply, display } = await request();
    await greetViewer(display);
    const { stream } = await reply;
    t.teardown(() => stream.destroy());
    return { stream, display };
  };
  const expectRecovery = async (failed: Socket): Promise<void> => {
    t.ok(await clock.until(() => failed.resume().destroyed, 5), 'the connection to QEMU is closed');
    clock.advance(bounds.jobBackOffMinMs);
    const { stream, display } = await attach();
    display.write('frame');
    t.equal(String(await new ByteReader(stream).read(5)), 'frame', 'the next client is served');
  };
  return { clock, warnings, request, attach, expectRecovery };
}

await t.test('a display that hangs in its handshake does not keep a console occupied', async (t) => {
  const rig = await displayRig(t);
  const { reply, display } = await rig.request();
  rig.clock.advance(bounds.qmpRequestMs);
  await t.rejects(reply, { code: 'CONSOLE_CLOSED' });
  await rig.expectRecovery(display);
});

await t.test('a display that refuses its handshake leaks no connection', async (t) => {
  const rig = await displayRig(t);
  const { reply, display } = await rig.request();
  display.write('RFB 003.008\n\x01\x01\0\0\0\x01');
  await t.rejects(reply, { code: 'REQUEST_INVALID' });
  await rig.expectRecovery(display);
});

await t.test('a flood is throttled, and drops a client that does not read', async (t) => {
  const rig = await displayRig(t);
  const { display } = await rig.attach();
  display.write(Buffer.alloc(2 * bounds.consoleBacklogMaxBytes));
  t.ok(await rig.clock.until(() => rig.clock.nextTimeoutMs <= bounds.operatorJobTime.waitMaxMs));
  t.notOk(display.destroyed);
  await rig.expectRecovery(display);
  t.same(rig.warnings, []);
});

await t.test('an exception disconnects the client, and the job restarts', async (t) => {
  const rig = await displayRig(t);
  const { display } = await rig.attach();
  const fault = t.capture(InputLedger.prototype, 'replicated', planted);
  display.write('frame');
  t.ok(await rig.clock.until(() => rig.warnings.length > 0));
  fault.restore();
  t.match(rig.warnings, [/^SIDE_JOB_FAILED: console clients: planted/]);
  await rig.expectRecovery(display);
});
