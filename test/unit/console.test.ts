/** The console without a guest: when output may be shown, and what a VNC viewer sees of a failover. */
import { once } from 'node:events';
import { connect } from 'node:net';
import { join } from 'node:path';
import type { Duplex } from 'node:stream';
import { setImmediate as turn } from 'node:timers/promises';

import t, { type Test } from 'tap';

import type { QemuConsole } from '../../src/adapters/qemu/qemu-console.js';
import { type ConsoleRequest, requestConsole } from '../../src/api/admin/console.js';
import { startConsoleServer } from '../../src/daemon/console/console-server.js';
import { InputBarrier } from '../../src/engine/backups/input-barrier.js';
import type { MemberStanding } from '../../src/guest/verdict.js';
import { bounds } from '../../src/lib/bounds.js';
import { ByteReader } from '../../src/lib/byte-reader.js';
import * as rfb from '../../src/lib/rfb.js';
import { streamPair } from '../../src/lib/stream-pair.js';
import { waitUntil } from '../../src/lib/time.js';
import { VncRelay } from '../../src/operations/observe/console-relay.js';
import type { TransferRecord } from '../../src/transfer/types.js';
import { Transcript, Viewer } from '../support/consoles.js';
import { temporaryDirectory } from '../support/directory.js';

const soon = { timeoutMs: 60_000, everyMs: 1 };

function pair(): [Duplex, Duplex] {
  const ends = streamPair();
  for (const end of ends) end.on('error', () => undefined);
  return ends;
}

/** Member 0 leads while `standings` is not null. */
function barrierRig() {
  const rig = {
    standings: ['in-sync', 'in-sync', 'in-sync'] as MemberStanding[] | null,
    resyncs: [] as { peer: number; end: (ok: boolean) => void }[],
    outcomes: [] as boolean[],
    input: () => void barrier.request().then((mayShow) => rig.outcomes.push(mayShow)),
    captured: [] as number[],
    spared: [] as number[],
    fed: [] as number[],
    epochs: [] as number[],
    covered: (peer: number, input: number) => barrier.covered(peer, input),
    async tick() {
      await turn();
      barrier.tick();
      await turn();
      return rig.outcomes;
    },
  };
  const barrier = new InputBarrier(0, {
    plane: { streamCover: (input) => rig.epochs.push(input) },
    isFed: (peer) => rig.fed.includes(peer),
    capturedFor: () => rig.captured,
    isSpared: (peer) => rig.spared.includes(peer),
    transfer: {
      request: (peer) =>
        new Promise((resolve) => rig.resyncs.push({ peer, end: (ok) => resolve({ ok } as TransferRecord) })),
    },
    verdict: () =>
      rig.standings && {
        members: rig.standings.map((standing, node) => ({ node, standing, votes: true, neededFor: null })),
      },
  });
  return rig;
}

void t.test('input waits for every backup with a guest, and a deposed primary shows nothing', async (t) => {
  const rig = barrierRig();
  rig.standings = ['in-sync', 'in-sync', 'out-of-sync'];
  rig.input();
  await rig.tick();
  rig.resyncs.shift()!.end(true);
  t.same(await rig.tick(), []);
  rig.standings = null;
  t.same(await rig.tick(), [false]);
});

void t.test('a passive backup gets an epoch, and a resync only once it has left the stream', async (t) => {
  const rig = barrierRig();
  rig.fed = [1, 2];
  rig.input();
  rig.input();
  rig.covered(1, 2);
  t.same(await rig.tick(), []);
  rig.covered(2, 1);
  t.same([await rig.tick(), rig.epochs, rig.resyncs], [[true], [1, 2], []]);
  rig.fed = [1];
  await rig.tick();
  t.match(rig.resyncs, [{ peer: 2 }]);
  rig.resyncs[0]!.end(true);
  t.same(await rig.tick(), [true, true]);
});

void t.test('a reserved backup is left alone unless it is in sync', async (t) => {
  const rig = barrierRig();
  rig.standings = ['in-sync', 'in-sync', 'out-of-sync'];
  rig.spared = [1, 2];
  rig.input();
  await rig.tick();
  t.same(
    rig.resyncs.map(({ peer }) => peer),
    [1],
  );
  rig.resyncs[0]!.end(true);
  t.same(await rig.tick(), [true]);
});

void t.test('an initial sync is waited for only if it has captured the guest', async (t) => {
  const rig = barrierRig();
  rig.standings = ['in-sync', 'no-guest', 'syncing'];
  rig.input();
  t.same(await rig.tick(), [true]);
  rig.captured = [2];
  rig.input();
  t.same(await rig.tick(), [true]);
});

void t.test('each backup is resynced, also one that returns later', async (t) => {
  const rig = barrierRig();
  rig.standings = ['in-sync', 'in-sync', 'unreachable'];
  rig.input();
  await rig.tick();
  rig.resyncs.shift()!.end(false);
  t.same(await rig.tick(), [], 'a failed resync is repeated');
  rig.input();
  rig.resyncs.shift()!.end(true);
  t.same(await rig.tick(), [true], 'a resync does not cover later input');
  rig.resyncs.shift()!.end(true);
  t.same(await rig.tick(), [true, true]);
  t.same(rig.resyncs, []);
  rig.standings = ['in-sync', 'in-sync', 'in-sync'];
  await rig.tick();
  t.same(
    rig.resyncs.map(({ peer }) => peer),
    [2],
  );
});

/** A console server whose guest echoes one byte at a time, before it confirms the input. */
async function serverRig(t: Test) {
  let listener: (chunk: Buffer) => void = () => undefined;
  const qemu = {
    recent: Buffer.from('login\x1b[6n: '),
    screenshot: () => new Promise((resolve) => rig.screenshots.push(resolve)),
    onSerialOutput: (given: typeof listener) => ((listener = given), () => undefined),
    writeSerial: async (bytes: Buffer) => {
      await turn();
      listener(bytes.subarray(0, 1));
      await turn();
      return 1;
    },
  } as unknown as QemuConsole;
  const path = join(temporaryDirectory(t), 'tty.sock');
  const rig = {
    isVm: true,
    barriers: [] as ((mayShow: boolean) => void)[],
    screenshots: [] as ((image: Buffer) => void)[],
    path,
    output: (chunk: Buffer) => listener(chunk),
    open: (request: object) => requestConsole(connect(path), request as ConsoleRequest, soon.timeoutMs),
  };
  const server = await startConsoleServer(
    path,
    {
      current: () => qemu,
      isVm: () => rig.isVm,
      bootOp: () => 7,
      barrier: () => new Promise((resolve) => rig.barriers.push(resolve)),
      betweenPauses: (work) => work(),
    },
    (text) => t.fail(text),
  );
  t.teardown(() => server.close());
  return rig;
}

void t.test('the echo of input that was not replicated is never shown', async (t) => {
  const rig = await serverRig(t);
  const { stream } = await rig.open({ method: 'serial', params: {} });
  const shown = new Transcript(stream);
  stream.write('ab');
  t.ok(await waitUntil(() => rig.barriers.length === 2, soon));
  rig.barriers[0]!(true);
  await shown.expect(/a$/);
  rig.barriers[1]!(false);
  await once(stream, 'close');
  t.equal(shown.text, 'login: a', 'nor is a query to the terminal repeated');
});

void t.test('clients that leave while QEMU hangs cannot queue requests without a bound', async (t) => {
  const rig = await serverRig(t);
  for (let count = 1; count <= bounds.consoleClientsMax; count++) {
    const client = connect(rig.path);
    const refused = t.rejects(requestConsole(client, { method: 'screenshot', params: {} }, soon.timeoutMs));
    await waitUntil(() => rig.screenshots.length === count, soon);
    client.destroy();
    await refused;
  }
  await t.rejects(rig.open({ method: 'serial', params: {} }), { code: 'ADMIN_BUSY' });
  for (const resolve of rig.screenshots) resolve(Buffer.alloc(1));
  const opens = (): Promise<boolean> =>
    rig.open({ method: 'serial', params: {} }).then(
      () => true,
      () => false,
    );
  t.ok(await waitUntil(opens, soon));
});

void t.test('a client that cannot keep up with a flood is dropped', async (t) => {
  const rig = await serverRig(t);
  const { stream } = await rig.open({ method: 'serial', params: {} });
  const chunk = Buffer.alloc(bounds.consoleBacklogMaxBytes / 32);
  for (let count = 0; count <= 32; count++) rig.output(chunk);
  await t.resolves(once(stream.resume(), 'close'));
});

void t.test('a session ends when its guest is no longer the VM', async (t) => {
  const rig = await serverRig(t);
  const { stream } = await rig.open({ method: 'serial', params: { seenBootOp: 7 } });
  const shown = new Transcript(stream);
  rig.isVm = false;
  await once(stream, 'close');
  t.equal(shown.text, '', 'output of a boot that the client has seen is not repeated');
  await t.rejects(rig.open({ method: 'serial', params: {} }), { code: 'NOT_PRIMARY' });
  await t.rejects(rig.open({ method: 'monitor', params: {} }), { code: 'REQUEST_INVALID' });
});

void t.test('the reply is found behind what a login script prints', async (t) => {
  const [client, server] = pair();
  server.write('Welcome\nno newline{"id":1,"result":{"bootOp":3}}\nrest');
  const { bootOp, stream } = await requestConsole(client, { method: 'serial', params: {} }, soon.timeoutMs);
  t.same([bootOp, String(await new ByteReader(stream).read(4))], [3, 'rest']);
});

function serverInit(width: number): Buffer {
  return Buffer.concat([Buffer.of(0, width, 0, 1, 32), Buffer.alloc(19)]);
}

/** One line of 16-bit pixels. */
function update(width: number): Buffer {
  return Buffer.concat([
    Buffer.of(0, 0, 0, 1, 0, 0, 0, 0, 0, width, 0, 1, 0, 0, 0, 0),
    Buffer.alloc(2 * width, 9),
  ]);
}

void t.test('a viewer continues with another guest, after a message that was cut short', async (t) => {
  const [viewerEnd, relayEnd] = pair();
  const relay = new VncRelay(relayEnd);
  const input = relay.readUser();
  const settings = async (guest: Duplex): Promise<Buffer[]> => {
    const reader = new ByteReader(guest);
    return [
      await rfb.readClientMessage(reader),
      await rfb.readClientMessage(reader),
      await rfb.readClientMessage(reader),
    ];
  };
  const [first, firstEnd] = pair();
  const firstDone = relay.readGuest(firstEnd);
  first.write(serverInit(4));
  const viewer = await Viewer.connect(viewerEnd);
  const [format, encodings] = await settings(first);
  t.same(
    encodings,
    rfb.setEncodings([rfb.encodings.raw, rfb.encodings.desktopSize]),
    'no encoding keeps state',
  );
  first.end(Buffer.concat([update(4), update(4).subarray(0, 20)]));
  await firstDone;

  const [second, secondEnd] = pair();
  void relay.readGuest(secondEnd);
  second.write(serverInit(6));
  const size = { width: 6, height: 1 };
  t.same(await settings(second), [format, encodings, rfb.fullUpdateRequest(size)]);
  second.write(update(6));
  await waitUntil(() => viewer.messages.length === 3, soon);
  t.same(viewer.messages, [update(4), rfb.resizeUpdate(size), update(6)]);
  viewerEnd.write(Buffer.of(250));
  await t.rejects(input, { code: 'REQUEST_INVALID' });
});

void t.test('viewers of RFB 3.3 and 3.7 are served, other clients refused', async (t) => {
  for (const [hello, answer] of [
    ['RFB 003.003\n\x01', '\0\0\0\x01'],
    ['RFB 003.007\n\x01\x01', '\x01\x01'],
  ] as const) {
    const [viewer, server] = pair();
    viewer.write(hello);
    await rfb.greetViewer(server);
    server.end();
    t.equal(String(Buffer.concat((await viewer.toArray()) as Buffer[])), `RFB 003.008\n${answer}`);
  }
  const [browser, server] = pair();
  browser.write('GET / HTTP/1.1\r\n');
  await t.rejects(rfb.greetViewer(server), { code: 'REQUEST_INVALID' });
});
