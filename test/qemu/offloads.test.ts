// With offloads the guest exchanges large frames, and the rings carry what a wire would.
import { writeSync } from 'node:fs';

import t, { type Test } from 'tap';

import { openFile } from '../../src/lib/open-file.js';
import { cannotRun, makeLab, RING_BYTES } from './lab.js';
import { until } from './lines.js';
import { offsetOf } from './stream.js';
import { cut, offloaded, onWire, tcpFlags } from './tcp-frames.js';
import { datagram, fragments, offloadedDatagram } from './udp-frames.js';
import { features, noOffload, type Packet, VirtioNet } from './virtio-net.js';

t.setTimeout(1_200_000);
const skip = cannotRun();
const MSS = 1448;
const { fin, psh, ack, cwr } = tcpFlags;
const all = Object.values(features).reduce((bits, bit) => bits | bit, 0);

const hex = (frames: readonly Buffer[]): string[] => frames.map((frame) => frame.toString('hex'));
const shown = (packets: readonly Packet[]): object[] =>
  packets.map(({ header, frame }) => ({ header, frame: frame.toString('hex') }));
const plain = (frame: Buffer): Packet => ({ header: noOffload, frame });

async function start(test: Test, wanted = all, options = ',falcon-offloads=on') {
  const lab = makeLab(test);
  const peer = await lab.startPeer();
  const machine = await lab.startMachine(lab.netdev + options, [], 'virtio-net-pci');
  const nic = await VirtioNet.start(machine, wanted);
  const sent = async (count: number): Promise<string[]> => {
    const frames: Buffer[] = [];
    await until('the frames are in the egress ring', async () => {
      frames.push(...(await peer.take('egress', 50)));
      return frames.length >= count;
    });
    return hex(frames);
  };
  /** All frames are in the ring before the NIC sees the first. */
  const queue = async (frames: readonly Buffer[]): Promise<void> => {
    await machine.execute('stop');
    for (const frame of frames) if (!(await peer.push(frame))) throw new Error('the deliver ring is full');
    await machine.execute('cont');
  };
  const received = async (): Promise<Packet[]> => {
    await until('the guest has all frames', async () => {
      const { head, tail, produced, consumed } = await peer.state('deliver');
      return head === tail && produced === consumed;
    });
    return nic.received();
  };
  return { peer, machine, nic, sent, queue, received };
}

void t.test('without the option a guest is offered no offloads', { skip }, async (t) => {
  const { nic } = await start(t, all, '');
  t.equal((await nic.offered()) & all, features.mergeableBuffers);
});

void t.test('large frames are cut, and checksums completed', { skip }, async (t) => {
  const { nic, sent } = await start(t);
  t.equal((await nic.offered()) & all, all);
  const large = { id: 0xfffe, seq: 0xffffc000, flags: ack | psh | fin | cwr, bytes: 65_001 };
  for (const [name, segment, mss] of [
    ['IPv4', large, MSS],
    ['IPv6', { ...large, ipv6: true }, 1427],
    ['a VLAN', { ...large, vlan: true }, MSS],
    ['whole segments', { seq: 1, bytes: 2 * MSS }, MSS],
    ['less than one', { seq: 1, bytes: 9 }, MSS],
  ] as const) {
    const frames = cut(segment, mss);
    await nic.send(offloaded(segment, mss));
    t.same(await sent(frames.length), hex(frames), name);
  }
  const small = { seq: 7, bytes: 101 };
  await nic.send(offloaded(small, 0));
  await nic.send(plain(onWire(small)));
  t.same(await sent(2), hex([onWire(small), onWire(small)]));
});

void t.test('plain TCP data stays whole if falcond allows that', { skip }, async (t) => {
  const { nic, peer, sent } = await start(t);
  await peer.increment(offsetOf('largeFrames'));
  const large = { seq: 5, flags: ack | psh, bytes: 65_001 };
  const trailer = Buffer.from('LGSO\0\0\0\0');
  trailer.writeUInt32LE(MSS, 4);
  for (const ipv6 of [false, true]) {
    const packet = offloaded({ ...large, ipv6 }, MSS);
    await nic.send(packet);
    t.same(await sent(1), hex([Buffer.concat([packet.frame, trailer])]));
  }
  for (const [name, segment, mss] of [
    ['a FIN', { ...large, flags: ack | fin }, MSS],
    ['a VLAN', { ...large, vlan: true }, MSS],
    ['tiny segments', { seq: 1, bytes: 1000 }, 100],
    ['one segment', { seq: 1, bytes: MSS }, MSS],
  ] as const) {
    const frames = cut(segment, mss);
    await nic.send(offloaded(segment, mss));
    t.same(await sent(frames.length), hex(frames), name);
  }
});

void t.test('a frame that does not fit its header is dropped', { skip }, async (t) => {
  const { nic, sent } = await start(t);
  const { header, frame } = offloaded({ seq: 1, bytes: 60_000 }, MSS);
  const marker = onWire({ seq: 2, bytes: 10 });
  const longTcpHeader = Buffer.from(frame.subarray(0, 70)).fill(0xf0, 46, 47);
  for (const [name, change, bytes] of [
    ['no segment size', { gsoSize: 0 }, frame],
    ['more segments than the ring holds', { gsoSize: 1 }, frame],
    ['UDP fragmentation', { gsoType: 3 }, frame],
    ['the other IP version', { gsoType: 4 }, frame],
    ['no checksum wanted', { flags: 0 }, frame],
    ['TCP inside the IP header', { csumStart: 20 }, frame],
    ['TCP behind the end', { csumStart: 65_535 }, frame],
    ['a checksum behind the end', { gsoType: 0, csumOffset: 65_535 }, frame],
    ['a TCP header behind the end', {}, longTcpHeader],
    ['no frame', {}, Buffer.alloc(0)],
  ] as const) {
    await nic.send({ header: { ...header, ...change }, frame: bytes });
    await nic.send(plain(marker));
    t.same(await sent(1), hex([marker]), name);
  }
});

void t.test('a full egress ring takes all segments of a frame or none', { skip }, async (t) => {
  const { nic, peer, sent } = await start(t);
  const bytes = 40 * MSS;
  const segments = Array.from({ length: Math.ceil(RING_BYTES / bytes) + 3 }, (_, i) => ({
    seq: i * bytes,
    bytes,
  }));
  for (const segment of segments) await nic.send(offloaded(segment, MSS));
  await until('QEMU waits for room', async () => (await peer.state('egress')).producerWaiting);
  t.equal((await peer.state('egress')).produced % 40, 0);
  const frames = segments.flatMap((segment) => cut(segment, MSS));
  t.same(await sent(frames.length), hex(frames));
});

void t.test('a guest cannot eject its NIC', { skip }, async (t) => {
  const { nic, machine, sent } = await start(t);
  const before = await machine.execute('query-pci');
  await nic.eject();
  t.same(await machine.execute('query-pci'), before);
  const segment = { seq: 0, bytes: 2 * MSS };
  await nic.send(offloaded(segment, MSS));
  t.same(await sent(2), hex(cut(segment, MSS)));
});

void t.test('consecutive segments reach the guest as one frame', { skip }, async (t) => {
  const { nic, queue, received } = await start(t);
  await nic.addReceiveBuffers(8);
  for (const ipv6 of [false, true]) {
    const segment = { ipv6, seq: 0xfffff000, flags: ack | psh, bytes: 20 * MSS + 33 };
    await queue(cut(segment, MSS));
    t.same(shown(await received()), shown([offloaded(segment, MSS)]));
  }
  await queue(cut({ seq: 0, bytes: 50 * MSS }, MSS));
  const parts = [
    { seq: 0, bytes: 45 * MSS },
    { id: 45, seq: 45 * MSS, bytes: 5 * MSS },
  ];
  t.same(shown(await received()), shown(parts.map((part) => offloaded(part, MSS))), 'of at most 64 KiB');
});

void t.test('a large frame of the deliver ring reaches the guest whole', { skip }, async (t) => {
  const { nic, queue, received } = await start(t);
  await nic.addReceiveBuffers(8);
  const trailer = Buffer.from('LGSO\0\0\0\0');
  trailer.writeUInt32LE(MSS, 4);
  for (const ipv6 of [false, true]) {
    const segment = { ipv6, seq: 7, flags: ack | psh, bytes: 40 * MSS + 33 };
    await queue([Buffer.concat([onWire(segment), trailer])]);
    t.same(shown(await received()), shown([offloaded(segment, MSS)]));
  }
});

void t.test('segments that differ in more than their place are not merged', { skip }, async (t) => {
  const { nic, queue, received } = await start(t);
  await nic.addReceiveBuffers(32);
  const [first, second] = [
    { seq: 0, bytes: MSS },
    { id: 1, seq: MSS, bytes: MSS },
  ];
  const damaged = (frame: Buffer, at: number): Buffer => frame.fill(frame.readUInt8(at) ^ 1, at, at + 1);
  for (const [name, ...frames] of [
    ['a gap', onWire(first), onWire({ ...second, seq: MSS + 1 })],
    ['another window', onWire(first), onWire({ ...second, window: 1 })],
    ['a FIN', onWire(first), onWire({ ...second, flags: ack | fin })],
    ['a push', onWire({ ...first, flags: ack | psh }), onWire(second)],
    ['a longer segment', onWire(first), onWire({ ...second, bytes: MSS + 1 })],
    ['another IP version', onWire(first), onWire({ ...second, ipv6: true })],
    ['damage in the first', damaged(onWire(first), 100), onWire(second)],
    ['damage in the second', onWire(first), damaged(onWire(second), 100)],
    ['a wrong IP checksum', onWire(first), damaged(onWire(second), 24)],
  ] as const) {
    await queue(frames);
    t.same(shown(await received()), shown(frames.map(plain)), name);
  }
});

void t.test('a guest that accepts no large frames gets none', { skip }, async (t) => {
  const { nic, queue, received } = await start(t, all & ~features.guestTso4);
  await nic.addReceiveBuffers(4);
  const frames = cut({ seq: 0, bytes: 3 * MSS }, MSS);
  await queue(frames);
  t.same(shown(await received()), shown(frames.map(plain)));
});

void t.test('merged segments stay in the ring until the NIC takes them', { skip }, async (t) => {
  const { nic, peer, queue, received } = await start(t);
  const segment = { seq: 0, bytes: 6 * MSS };
  const frames = cut(segment, MSS);
  await queue(frames.slice(0, 3));
  // The stop makes QEMU drop the frame that waits for a buffer.
  await queue(frames.slice(3));
  t.equal((await peer.state('deliver')).consumed, 0);
  await nic.addReceiveBuffers(4);
  t.same(shown(await received()), shown([offloaded(segment, MSS)]));
});

void t.test('no byte is lost or repeated where the deliver ring wraps', { skip }, async (t) => {
  const { nic, queue, received } = await start(t);
  await nic.addReceiveBuffers(32);
  const bytes = 40 * MSS;
  for (let seq = 0; seq < RING_BYTES + bytes; seq += bytes) {
    await queue(cut({ seq, bytes }, MSS));
    const payload = ({ frame }: Packet): Buffer => frame.subarray(66);
    t.ok(Buffer.concat((await received()).map(payload)).equals(payload(offloaded({ seq, bytes }, MSS))));
  }
});

void t.test('plain TCP data goes straight to the NIC while falcond allows that', { skip }, async (t) => {
  const { peer, nic, sent } = await start(t);
  await nic.addReceiveBuffers(4);
  const allow = async (mac: string): Promise<void> => {
    using memory = openFile(await peer.memoryPath(), 'r+');
    writeSync(memory.fd, Buffer.from(mac, 'hex'), 0, 6, offsetOf('directMac'));
  };
  const goesToFalcond = async (name: string, ...frames: Buffer[]): Promise<void> => {
    const { produced } = await peer.state('ingress');
    for (const frame of frames) await peer.inject(frame);
    await until(name, async () => (await peer.state('ingress')).produced === produced + frames.length);
    t.strictSame(hex(await peer.take('ingress', 10)), hex(frames), name);
  };
  const data = { seq: 5, bytes: 900 };
  const mac = '525400123456';
  await goesToFalcond('without permission', onWire(data));
  await allow(mac);
  for (const [name, frame] of Object.entries({
    'to another address': onWire(data).fill(0x57, 5, 6),
    "from the guest's address": onWire(data).fill(mac, 6, 12, 'hex'),
    'on a VLAN': onWire({ ...data, vlan: true }),
    'a FIN': onWire({ ...data, flags: ack | fin }),
    damaged: onWire(data).fill(0, 100, 104),
    truncated: onWire(data).subarray(0, -1),
  }))
    await goesToFalcond(name, frame);
  await goesToFalcond('behind a frame that waits', onWire({ ...data, bytes: 0 }), onWire(data));
  t.strictSame(await nic.received(), []);

  const segments = [false, true, false, true, false].map((ipv6, seq) => ({ ...data, ipv6, seq }));
  for (const segment of segments) await peer.inject(onWire(segment));
  const headers = (frame: string): string => frame.slice(12, 28) + frame.slice(-66, -34);
  const reports = await sent(segments.length);
  t.ok(reports.every((report) => report.startsWith(Buffer.from('FALCON').toString('hex'))));
  t.strictSame(
    reports.map(headers),
    hex(segments.map((segment) => onWire({ ...segment, bytes: 1 }))).map(headers),
  );
  await goesToFalcond('behind one that waits for a buffer', onWire(data));
  await nic.addReceiveBuffers(1);
  await until('the guest has all', async () => (await nic.used(0)) === segments.length);
  t.strictSame(shown(await nic.received()), shown(segments.map(onWire).map(plain)));
});

void t.test('UDP is cut into datagrams or fragments', { skip }, async (t) => {
  const { nic, sent } = await start(t, all, ',falcon-offloads=on,falcon-udp-offloads=on');
  const hostUfo = 1 << 14;
  t.ok((await nic.offered()) & hostUfo);
  const payload = Buffer.from(Array.from({ length: 3001 }, (_, at) => at % 251));
  for (const ipv6 of [false, true]) {
    const datagrams = [0, 1, 2].map((id) => datagram(ipv6, payload.subarray(1400 * id, 1400 * (id + 1)), id));
    await nic.send(offloadedDatagram(ipv6, payload, 'datagrams', 1400));
    t.same(await sent(3), hex(datagrams));
    await nic.send(offloadedDatagram(ipv6, payload, 'fragments', 1403));
    t.same(await sent(3), hex(fragments(ipv6, payload, 1400)));
  }
});
