// The responses of a guest with a backlog leave together. Under qtest the vCPU is never idle.
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from 'tap';

import { temporaryDirectory } from '../support/directory.js';
import { buildPeer, cannotRun, makeLab } from './lab.js';
import { until } from './lines.js';
import { occasions, Stream } from './stream.js';
import { onWire, type Segment } from './tcp-frames.js';
import { noOffload, VirtioNet } from './virtio-net.js';

t.setTimeout(600_000);
const skip = cannotRun();
const DELAY_MAX_NS = 4_000_000;

async function start(test: Test, { ipv6 = false } = {}) {
  const folder = temporaryDirectory(test);
  const trace = join(folder, 'trace');
  const stream = await Stream.start(test, buildPeer(folder), 256);
  const { peer } = stream;
  const memory = ['-object', 'memory-backend-memfd,id=ram,size=64M', '-machine', 'memory-backend=ram'];
  const machine = await makeLab(test).startMachine(
    `tap,id=n0,${stream.tap},falcon-offloads=${ipv6 ? 'off' : 'on'}`,
    [...memory, '-trace', 'falcon_batch_begins', '-D', trace],
    'virtio-net-pci,ioeventfd=off',
  );
  const nic = await VirtioNet.start(machine, 0);
  await nic.addReceiveBuffers(100);

  const ask = async (...ports: number[]): Promise<void> => {
    for (const port of ports) await peer.push(onWire({ ipv6, port, seq: 0, bytes: 20 }));
    await until('the guest has the requests', async () => {
      const { head, tail } = await peer.state('deliver');
      return head === tail;
    });
  };
  const expected: Buffer[] = [];
  const send = async (port: number, more: Partial<Segment> = {}): Promise<void> => {
    const frame = onWire({ ipv6, port, reply: true, seq: expected.length, bytes: 20, ...more });
    expected.push(frame);
    await nic.send({ header: noOffload, frame });
  };
  const allLeft = (): Promise<void> =>
    until('all frames have left', async () => (await peer.state('egress')).produced === expected.length);
  const answer = (port: number, more?: Partial<Segment>): Promise<void> => send(port, more).then(allLeft);
  const delays = (): number[] =>
    [...readFileSync(trace, 'utf8').matchAll(/falcon_batch_begins n0: for (\d+) ns/g)].map(([, ns]) =>
      Number(ns),
    );
  return { stream, peer, machine, nic, ask, send, allLeft, answer, delays, expected };
}

for (const ipv6 of [false, true]) {
  void t.test(`a backlog begins a batch, which ends by itself, IPv${ipv6 ? 6 : 4}`, { skip }, async (t) => {
    const { peer, ask, send, allLeft, delays, expected } = await start(t, { ipv6 });
    await ask(1, 2, 3);
    await send(1);
    await send(2, { bytes: 0 });
    await send(3);
    await send(2);
    await allLeft();
    t.same(await peer.take('egress', 50), expected, 'in order');
    t.equal(delays().length, 1);
    t.ok(delays()[0]! <= DELAY_MAX_NS);
  });
}

void t.test('two connections are never delayed', { skip }, async (t) => {
  const { ask, answer, delays } = await start(t);
  for (let round = 0; round < 3; round++) {
    await ask(1, 2, 2);
    await answer(1);
    await answer(2);
  }
  t.same(delays(), []);
});

void t.test('only a response begins a batch', { skip }, async (t) => {
  const { ask, answer, delays } = await start(t);
  await ask(1, 2, 3);
  await answer(1, { bytes: 0 });
  await answer(4);
  t.same(delays(), []);
});

void t.test('long polls are no backlog', { skip }, async (t) => {
  const { ask, answer, delays } = await start(t);
  await ask(1, 2, 3);
  await until('they are too old to delay a response', async () => {
    const before = delays().length;
    await ask(4);
    await answer(4);
    return delays().length === before;
  });
  await ask(4, 5, 6);
  const before = delays().length;
  await answer(4);
  t.equal(delays().length, before + 1, 'new requests still are one');
});

void t.test('a stream of data suspends batches for 64 responses', { skip }, async (t) => {
  const { ask, answer, delays } = await start(t);
  for (let frame = 0; frame < 8; frame++) await answer(200);
  const ports = Array.from({ length: 67 }, (_, index) => 1 + index);
  await ask(...ports);
  for (const port of ports.slice(0, 64)) await answer(port);
  t.same(delays(), []);
  await answer(65);
  t.equal(delays().length, 1);
});

void t.test('a checkpoint has the frames of a batch', { skip }, async (t) => {
  const { stream, peer, machine, ask, send, allLeft, delays } = await start(t);
  await machine.execute('falcon-dirty-start', { disks: [] });
  await stream.number(1);
  const ports = Array.from({ length: 12 }, (_, index) => 1 + index);
  await ask(...ports);
  for (const port of ports.slice(2)) {
    await send(port);
    t.equal((await stream.take()).status, 'taken');
    await allLeft();
    t.equal(stream.get('egressTail'), (await peer.state('egress')).tail);
  }
  t.ok(delays().length > 0);
});

void t.test('with an offer, output gets one checkpoint and one doorbell', { skip }, async (t) => {
  const { stream, peer, machine, ask, answer } = await start(t);
  await machine.execute('falcon-dirty-start', { disks: [] });
  await stream.number(1);
  stream.set('offer', occasions.flush);
  await answer(1);
  stream.set('offer', occasions.output);
  await ask(2);
  t.equal(stream.get('requested'), 0, 'not for another occasion, for input, or for earlier output');
  await peer.rings();
  await peer.arm('egress', 'consumer');
  t.equal((await stream.offer(occasions.output, () => answer(2))).status, 'taken');
  t.equal(stream.get('egressTail'), (await peer.state('egress')).tail);
  await machine.execute('query-status');
  t.equal(await peer.rings(), 1);
  await answer(3);
  t.strictSame([stream.get('offer'), stream.get('requested')], [0, 1]);
});

void t.test('a stop loses no frame of a batch', { skip }, async (t) => {
  const { peer, machine, ask, send, allLeft, delays, expected } = await start(t);
  const ports = Array.from({ length: 12 }, (_, index) => 1 + index);
  await ask(...ports);
  for (const port of ports.slice(2)) {
    await send(port);
    await machine.execute('stop');
    await machine.execute('cont');
    await allLeft();
  }
  t.same(await peer.take('egress', 50), expected);
  t.ok(delays().length > 0);
});

void t.test('a reset of the NIC loses no frame of a batch', { skip }, async (t) => {
  const { peer, machine, nic, ask, send, allLeft, expected } = await start(t);
  await ask(1, 2, 3);
  await send(1);
  await machine.execute('query-status');
  await nic.reset();
  await allLeft();
  t.same(await peer.take('egress', 50), expected);
});
