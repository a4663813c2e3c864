/** The bootstrap: who may join, who is refused, and that strangers cost no more than the bounds say. */
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';
import { connect as tlsConnect, type ConnectionOptions, type TLSSocket } from 'node:tls';

import { pack, unpack } from 'msgpackr';
import t from 'tap';

import { Bootstrap, bootstrapIdentity } from '../../src/adapters/control/bootstrap.js';
import { either, encodeHello, type Hello, type Terms } from '../../src/adapters/control/hello.js';
import { dialTls } from '../../src/adapters/control/tls.js';
import { formats, type Range, rangeText, spokenFrom } from '../../src/lib/formats.js';
import { bounds } from '../../src/lib/bounds.js';
import { sleep, waitUntil } from '../../src/lib/time.js';
import { MockClock } from '../support/mock-clock.js';

interface Joined {
  readonly peer: number;
  readonly connection: string;
  readonly descriptor: string;
}

interface Node {
  readonly bootstrap: Bootstrap;
  readonly port: number;
  readonly up: Joined[];
  readonly down: number[];
  readonly refused: string[];
  readonly replaced: number[];
  readonly back: number[];
  /** What it was told to remember, by member. */
  readonly remembered: Map<number, number>;
}

interface Changes {
  readonly cluster?: string;
  readonly secret?: Uint8Array;
  readonly fabric?: string;
  readonly incarnation?: number;
  readonly terms?: Terms;
  readonly versions?: Range;
  /** Incarnations of members, as the node knows them at its start. */
  readonly known?: ReadonlyMap<number, number>;
  readonly names?: readonly string[];
  readonly onUrgent?: (peer: number, message: Uint8Array) => void;
  readonly takeStream?: (fd: number, head: Uint8Array) => void;
}

const secret = randomBytes(bounds.secretBytes);
const soon = { timeoutMs: 60_000, everyMs: 5 };

async function freePorts(count: number): Promise<number[]> {
  const servers = await Promise.all(
    Array.from({ length: count }, () => {
      const server = createServer();
      return new Promise<typeof server>((resolve) => server.listen(0, '127.0.0.1', () => resolve(server)));
    }),
  );
  const ports = servers.map((server) => (server.address() as AddressInfo).port);
  await Promise.all(servers.map((server) => new Promise((resolve) => server.close(resolve))));
  return ports;
}

async function startNode(
  t: { teardown(handler: () => Promise<void>): void },
  self: number,
  ports: readonly number[],
  changes: Changes = {},
): Promise<Node> {
  const members = ports.map((port, index) => {
    const incarnation = index === self ? (changes.incarnation ?? 1) : (changes.known?.get(index) ?? 1);
    return {
      index,
      name: changes.names?.[index] ?? `h${index + 1}`,
      address: '127.0.0.1',
      port,
      incarnation,
    };
  });
  const up: Joined[] = [];
  const down: number[] = [];
  const refused: string[] = [];
  const replaced: number[] = [];
  const back: number[] = [];
  const remembered = new Map<number, number>();
  const bootstrap = await Bootstrap.start({
    cluster: changes.cluster ?? 'test-00000001',
    secret: changes.secret ?? secret,
    ...(changes.onUrgent && { onUrgent: changes.onUrgent }),
    ...(changes.takeStream && { takeStream: changes.takeStream }),
    self: members[self]!,
    members,
    fabric: changes.fabric ?? 'shm',
    // What peers need may be another thing when they meet again.
    descriptor: () => new TextEncoder().encode(`memory of ${self}${up.length === 0 ? '' : ', replaced'}`),
    terms: () => changes.terms ?? {},
    versions: () => changes.versions ?? formats.protocol,
    remember: ({ index, incarnation }) => Promise.resolve(void remembered.set(index, incarnation)),
    onPeerUp: (peer, connection, descriptor) =>
      up.push({
        peer,
        connection: Buffer.from(connection).toString('hex'),
        descriptor: Buffer.from(descriptor).toString(),
      }),
    onPeerBack: (peer) => back.push(peer),
    onPeerDown: (peer) => down.push(peer),
    onPeerReplaced: (peer) => replaced.push(peer),
    onRefused: (code) => refused.push(code),
  });
  t.teardown(() => bootstrap.close());
  return { bootstrap, port: ports[self]!, up, down, refused, replaced, back, remembered };
}

/** A TLS connection of one that has the secret; it says what it likes. */
function insider(port: number, options: ConnectionOptions = {}): Promise<TLSSocket> {
  return new Promise((resolve, reject) => {
    const socket = tlsConnect({
      host: '127.0.0.1',
      port,
      minVersion: 'TLSv1.2',
      maxVersion: 'TLSv1.2',
      ciphers: 'ECDHE-PSK-CHACHA20-POLY1305',
      checkServerIdentity: () => undefined,
      pskCallback: () => ({ psk: Buffer.from(secret), identity: bootstrapIdentity('test-00000001', secret) }),
      ...options,
    });
    socket.once('secureConnect', () => resolve(socket));
    socket.once('error', reject);
  });
}

/** What member 1 of 2 says. */
function hello(changes: Partial<Hello> = {}, versions = formats.protocol): Uint8Array {
  return encodeHello(
    {
      cluster: 'test-00000001',
      node: 1,
      name: 'h2',
      fabric: 'shm',
      nonce: randomBytes(16),
      incarnation: 1,
      descriptor: randomBytes(8),
      terms: { fabric: 'shm', nodes: 'h1 h2' },
      places: [1, 2].map((host) => ({ incarnation: 1, address: `10.0.0.${host}`, port: 7400 })),
      standing: [new Uint8Array(), new Uint8Array()],
      ...changes,
    },
    versions,
  );
}

function framed(body: Uint8Array, length = body.length): Uint8Array {
  const head = Buffer.alloc(4);
  head.writeUInt32LE(length);
  return Buffer.concat([head, body]);
}

const ended = (socket: Socket): Promise<void> =>
  new Promise((resolve) => {
    socket.on('error', () => undefined);
    socket.once('close', () => resolve());
    socket.resume();
  });

t.test('two members meet, and meet again under another name', async (t) => {
  const ports = await freePorts(2);
  const [a, b] = [await startNode(t, 0, ports), await startNode(t, 1, ports)];
  t.ok(await waitUntil(() => a.up.length === 1 && b.up.length === 1, soon));
  t.match(a.up[0], { peer: 1, descriptor: 'memory of 1' });
  t.match(b.up[0], { peer: 0, descriptor: 'memory of 0' });
  t.equal(a.up[0]?.connection, b.up[0]?.connection, 'both give the connection the same name');
  a.bootstrap.reset(1);
  t.ok(
    await waitUntil(() => a.up.length === 2 && b.up.length === 2, soon),
    'a dropped connection is made anew',
  );
  t.not(a.up[0]?.connection, a.up[1]?.connection);
  t.equal(a.up[1]?.connection, b.up[1]?.connection);
  t.match(a.up[1], { peer: 1, descriptor: 'memory of 1, replaced' }, 'with what is needed now');
  t.same([a.down, b.down], [[1], [0]]);
});

t.test('a member whose place another host has taken is let in no more', async (t) => {
  const ports = await freePorts(2);
  const [a, old] = [await startNode(t, 0, ports), await startNode(t, 1, ports)];
  t.ok(await waitUntil(() => a.up.length === 1 && old.up.length === 1, soon));
  const place = { index: 1, name: 'h2', address: '127.0.0.1', port: ports[1]! };
  a.bootstrap.replace({ ...place, incarnation: 2 });
  t.same(a.replaced, [1], 'the old one is listened to no more');
  t.ok(await waitUntil(() => a.refused.length > 0 && old.refused.length > 0, soon), 'and refused');
  t.same([a.refused[0], old.refused[0]], ['MEMBER_REPLACED', 'MEMBER_REPLACED'], 'and both say so');
  t.match(old.bootstrap.refusals.get(0)?.text, /incarnation 1 of h2 was replaced by incarnation 2/);
  await old.bootstrap.close();
  await startNode(t, 1, ports, { incarnation: 2 });
  t.ok(await waitUntil(() => a.up.length === 2, soon), 'the new one comes in');
  a.bootstrap.replace({ ...place, incarnation: 1 });
  await sleep(50);
  t.same([a.replaced, a.down], [[1], []], 'an older word changes nothing');
});

t.test('who was replaced is told by others, and stays out after a restart', async (t) => {
  const ports = await freePorts(3);
  const told = await startNode(t, 0, ports, { known: new Map([[2, 2]]) });
  const late = await startNode(t, 1, ports);
  const old = await startNode(t, 2, ports);
  t.ok(await waitUntil(() => late.remembered.get(2) === 2, soon), 'one that was away learns it');
  t.ok(await waitUntil(() => late.bootstrap.refusals.has(2) && told.bootstrap.refusals.has(2), soon));
  t.ok(
    await waitUntil(() => old.bootstrap.refusals.get(1)?.code === 'MEMBER_REPLACED', soon),
    'and is told so',
  );
  await late.bootstrap.close();
  const again = await startNode(t, 1, ports, { known: late.remembered });
  t.ok(await waitUntil(() => again.bootstrap.refusals.has(2) && again.up.length > 0, soon));
  t.same(
    again.up.map(({ peer }) => peer),
    [0],
  );
});

t.test('a member that was away while another moved is told where it is now', async (t) => {
  const ports = await freePorts(4);
  const [before = 0, ...now] = ports;
  const moved = await startNode(t, 0, now, { incarnation: 2 });
  await startNode(t, 1, now, { known: new Map([[0, 2]]) });
  const late = await startNode(t, 2, [before, ...now.slice(1)]);
  t.ok(await waitUntil(() => late.up.length === 2 && moved.up.length === 2, soon));
  t.same(late.up.map(({ peer }) => peer).sort(), [0, 1]);
});

t.test('members that are set differently refuse each other, and say in what', async (t) => {
  const cases: readonly (readonly [here: Changes, there: Changes, text: string])[] = [
    [
      { terms: { 'timing.leaseMs': '200', durability: 'disk' } },
      { terms: { 'timing.leaseMs': '40', durability: 'disk' } },
      'timing.leaseMs is 200 on h1 and 40 on h2',
    ],
    [{ terms: { durability: 'disk' } }, {}, 'durability is disk on h1 and not set on h2'],
    [
      { terms: { durability: either('disk', 'memory') } },
      { terms: { durability: 'paper' } },
      'durability is disk or memory on h1 and paper on h2',
    ],
    [{}, { names: ['h1', 'h2', 'h3'] }, 'nodes is h1 h2 on h1 and h1 h2 h3 on h2'],
  ];
  for (const [here, there, text] of cases) {
    const ports = await freePorts(3);
    const a = await startNode(t, 0, ports.slice(0, 2), here);
    const b = await startNode(t, 1, ports.slice(0, there.names?.length ?? 2), there);
    t.ok(await waitUntil(() => a.refused.length > 0 && b.refused.length > 0, soon));
    t.same([a.refused[0], b.refused[0]], ['SETTINGS_DIFFER', 'SETTINGS_DIFFER']);
    t.match(a.bootstrap.refusals.get(1), { code: 'SETTINGS_DIFFER', text });
    t.same([a.up, b.up], [[], []]);
    await b.bootstrap.close();
    await startNode(t, 1, ports.slice(0, 2), here);
    t.ok(await waitUntil(() => a.up.length === 1, soon), 'it comes in with the same settings');
    t.equal(a.bootstrap.refusals.size, 0, 'and the refusal is forgotten');
  }
});

t.test('a connection of the fabric that both sides have still is kept', async (t) => {
  const ports = await freePorts(2);
  const a = await startNode(t, 0, ports);
  const between = await recorder(t, a.port);
  const b = await startNode(t, 1, [between.port, ports[1]!]);
  t.ok(await waitUntil(() => a.up.length === 1 && b.up.length === 1, soon));
  between.cut();
  t.ok(await waitUntil(() => a.back.length === 1 && b.back.length === 1, soon), 'they meet again');
  t.same([a.up.length, b.up.length, a.down, b.down], [1, 1, [1], [0]], 'and make none');
  a.bootstrap.reset(1);
  t.ok(
    await waitUntil(() => a.up.length === 2 && b.up.length === 2, soon),
    'one side has lost it: a new one is made',
  );
  t.equal(a.up[1]?.connection, b.up[1]?.connection);
  await b.bootstrap.close();
  const restarted = await startNode(t, 1, ports);
  t.ok(await waitUntil(() => a.up.length === 3 && restarted.up.length === 1, soon), 'as for a new process');
  t.same([a.back.length, restarted.back.length], [1, 0]);
});

t.test('an older member is told of by both versions', async (t) => {
  const ports = await freePorts(2);
  const node = await startNode(t, 0, ports);
  const socket = await insider(node.port);
  socket.write(framed(pack([6, 'test-00000001', 1, 'shm', randomBytes(16), randomBytes(8), 1])));
  await ended(socket);
  t.match(node.bootstrap.refusals.get(1), {
    code: 'VERSION_MISMATCH',
    text: `h2 speaks version 6, h1 ${rangeText(formats.protocol)}`,
  });
});

t.test('members whose ranges of versions meet go on with each other', async (t) => {
  const { oldest, newest } = formats.protocol;
  const cases = [
    { versions: { oldest: newest, newest: newest + 1 }, meets: true },
    { versions: { oldest: newest + 1, newest: newest + 2 }, meets: false },
    { versions: { oldest: oldest - 2, newest: oldest - 1 }, meets: false },
  ];
  for (const { versions, meets } of cases) {
    const ports = await freePorts(2);
    const node = await startNode(t, 0, ports);
    const socket = await insider(node.port);
    // What a later version adds comes behind what this one knows.
    const said = unpack(hello({}, versions)) as unknown[];
    socket.write(framed(pack([...said, 'news'])));
    t.equal(node.bootstrap.versionOf(1), null);
    if (meets) {
      t.ok(await waitUntil(() => node.up.length === 1, soon), rangeText(versions));
      t.equal(node.bootstrap.versionOf(1), versions.newest);
    } else {
      await ended(socket);
      t.match(node.bootstrap.refusals.get(1), { code: 'VERSION_MISMATCH' }, rangeText(versions));
    }
    socket.destroy();
  }
});

t.test('who cannot read what the log holds by now is let in no more', async (t) => {
  const { newest } = formats.protocol;
  const ports = await freePorts(2);
  const node = await startNode(t, 0, ports, { versions: spokenFrom(newest) });
  const socket = await insider(node.port);
  socket.write(framed(hello({}, { oldest: newest - 1, newest: newest - 1 })));
  await ended(socket);
  t.match(node.bootstrap.refusals.get(1), {
    code: 'VERSION_MISMATCH',
    text: `h2 speaks version ${newest - 1}, h1 version ${newest}`,
  });
});

const strangers: readonly (readonly [name: string, changes: Changes, code: string])[] = [
  ['another secret', { secret: randomBytes(bounds.secretBytes) }, 'SECRET_WRONG'],
  ['another cluster', { cluster: 'test-00000002' }, 'SECRET_WRONG'],
  ['another fabric', { fabric: 'sim' }, 'SETTINGS_DIFFER'],
];
for (const [name, changes, code] of strangers) {
  t.test(`${name} is refused, and said once`, async (t) => {
    const ports = await freePorts(2);
    const [a, b] = [await startNode(t, 0, ports), await startNode(t, 1, ports, changes)];
    t.ok(await waitUntil(() => a.refused.length > 0 && b.refused.length > 0, soon));
    await waitUntil(() => Object.values(a.bootstrap.refused).reduce((x, y) => x + y) >= 3, soon);
    t.same([a.refused[0], b.refused[0]], [code, code]);
    t.equal(a.refused.length, 1, 'the log is not flooded');
    t.same([a.up, b.up], [[], []]);
  });
}

t.test('what an insider says wrong is refused', async (t) => {
  const ports = await freePorts(2);
  const node = await startNode(t, 0, ports);
  const right = unpack(hello()) as unknown[];
  const but = (index: number, value: unknown): Uint8Array => framed(pack(right.with(index, value)));
  const hellos: readonly (readonly [name: string, bytes: Uint8Array])[] = [
    ['another cluster', but(1, 'test-00000002')],
    ['a member that there is not', but(2, 7)],
    ['this member itself', but(2, 0)],
    ['a member with half an index', but(2, 0.5)],
    ['a short nonce', but(4, randomBytes(15))],
    [
      'a descriptor beyond its bound',
      framed(hello({ descriptor: randomBytes(bounds.descriptorMaxBytes + 1) })),
    ],
    ['a connection with too long a name', framed(hello({ standing: [randomBytes(9)] }))],
    ['a place that is no address', framed(hello({ places: [{ incarnation: 1, address: 'h1', port: 1 }] }))],
    ['settings that are no list', but(5, pack(['h2', randomBytes(8), 'all', [], []]))],
    ['no list', framed(pack('hello'))],
    ['a list that is too short', framed(pack(right.slice(1)))],
    ['bytes that are no record', framed(randomBytes(100))],
    ['nothing', framed(new Uint8Array())],
    ['a hello beyond its bound', framed(new Uint8Array(), bounds.bootstrapHelloMaxBytes + 1)],
  ];
  for (const [name, bytes] of hellos) {
    const before = node.bootstrap.refused.version + node.bootstrap.refused.other;
    const socket = await insider(node.port);
    socket.write(bytes);
    await ended(socket);
    t.equal(node.bootstrap.refused.version + node.bootstrap.refused.other, before + 1, name);
  }
  t.same(node.up, []);
  const socket = await insider(node.port);
  const closed = ended(socket);
  for (const byte of framed(pack(right))) socket.write(Uint8Array.of(byte));
  t.ok(await waitUntil(() => node.up.length === 1, soon), 'a hello may come byte by byte');
  socket.write('more');
  await closed;
  t.ok(await waitUntil(() => node.down.length === 1, soon), 'a message beyond its bound ends it');
});

t.test('the side channel carries messages, but not with a member of protocol 12', async (t) => {
  const ports = await freePorts(3);
  const heard: string[] = [];
  const onUrgent = (peer: number, message: Uint8Array): void =>
    void heard.push(`${peer} ${Buffer.from(message).toString()}`);
  const [a, b] = [await startNode(t, 0, ports, { onUrgent }), await startNode(t, 2, ports)];
  t.ok(await waitUntil(() => a.up.length === 1 && b.up.length === 1, soon));
  b.bootstrap.send(0, Buffer.from('vote'));
  t.ok(await waitUntil(() => heard.includes('2 vote'), soon));
  const older = await insider(a.port);
  older.write(Buffer.concat([framed(hello({}, { oldest: 12, newest: 12 })), framed(Buffer.from('vote'))]));
  await ended(older);
  t.same(heard, ['2 vote']);
});

t.test('a second connection of the same member takes the place of the first', async (t) => {
  const ports = await freePorts(2);
  const node = await startNode(t, 0, ports);
  const first = await insider(node.port);
  const firstEnded = ended(first);
  first.write(framed(hello()));
  t.ok(await waitUntil(() => node.up.length === 1, soon));
  const second = await insider(node.port);
  second.write(framed(hello()));
  await firstEnded;
  t.ok(await waitUntil(() => node.up.length === 2, soon));
  t.not(node.up[0]?.connection, node.up[1]?.connection);
  second.destroy();
});

t.test('garbage, silence and floods are bounded, and members still meet', async (t) => {
  const ports = await freePorts(2);
  const node = await startNode(t, 0, ports);
  const garbage = connect(node.port, '127.0.0.1');
  garbage.write(randomBytes(4096));
  await ended(garbage);

  t.ok(await waitUntil(() => node.bootstrap.strangersNow === 0, soon));
  const clock = new MockClock(t);
  const silent = [ended(connect(node.port, '127.0.0.1')), ended(await insider(node.port))];
  t.ok(await clock.until(() => node.bootstrap.strangersNow === 2));
  clock.advance(bounds.bootstrapHandshakeMs);
  t.ok(await clock.until(() => node.bootstrap.strangersNow === 0), 'silent connections are closed');
  await Promise.all(silent);
  clock.restore();

  // More connections than the bound at once, again and again: all but as many as the bound are ended from here.
  let refusedByBound = 0;
  let mostWaiting = 0;
  let sampling = true;
  const sample = (): void => {
    mostWaiting = Math.max(mostWaiting, node.bootstrap.strangersNow);
    if (sampling) setImmediate(sample);
  };
  sample();
  const before = node.bootstrap.refused.unfinished;
  const warnings = node.refused.length;
  for (let round = 0; round < 20; round++) {
    const sockets = Array.from({ length: 500 }, () => connect(node.port, '127.0.0.1'));
    let turnedAway = 0;
    for (const socket of sockets) {
      socket.on('error', () => undefined);
      socket.once('close', () => turnedAway++);
    }
    const most = sockets.length - bounds.bootstrapConnectionsMax;
    await waitUntil(() => turnedAway >= most, { timeoutMs: 60_000, everyMs: 5 });
    refusedByBound += turnedAway;
    for (const socket of sockets) socket.destroy();
  }
  sampling = false;
  t.ok(
    refusedByBound >= 20 * (500 - bounds.bootstrapConnectionsMax),
    `${refusedByBound} of 10000 were turned away at the door`,
  );
  t.ok(
    mostWaiting > 10 && mostWaiting <= bounds.bootstrapConnectionsMax,
    `${mostWaiting} were waited for at once`,
  );
  const all = await waitUntil(() => node.bootstrap.refused.unfinished - before >= 10_000, soon);
  t.ok(all, `${node.bootstrap.refused.unfinished - before} of 10000 counted`);
  t.equal(node.refused.length, warnings, 'and none of them logged');
  const peer = await startNode(t, 1, ports);
  t.ok(await waitUntil(() => peer.up.length > 0 && node.up.length > 0, soon));
  t.equal(peer.up.at(-1)?.peer, 0);
});

/** Sends `head` from each address in turn. Resolves with the number of connections that got an answer. */
async function answersTo(port: number, head: Uint8Array, addresses: readonly string[]): Promise<number> {
  let answers = 0;
  for (const localAddress of addresses) {
    const socket = connect({ host: '127.0.0.1', port, localAddress });
    socket.once('data', () => {
      answers++;
      socket.destroy();
    });
    socket.write(head);
    await ended(socket);
  }
  return answers;
}

/** The first bytes that `dial` sends to a port. */
async function firstBytes(dial: (port: number) => Socket): Promise<Buffer> {
  const server = createServer();
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const client = dial((server.address() as AddressInfo).port).on('error', () => undefined);
  const [socket] = (await once(server, 'connection')) as [Socket];
  const [head] = (await once(socket, 'data')) as [Buffer];
  for (const one of [client, socket]) one.destroy();
  server.close();
  return head;
}

const times = (count: number, address: string): string[] => Array<string>(count).fill(address);
const dialWith = (key: Uint8Array) => (port: number) =>
  dialTls({ from: null, to: '127.0.0.1', port }, key, 'x');

t.test("strangers' handshakes are limited in rate, and members' are not", async (t) => {
  const [foreign, recorded] = [
    await firstBytes(dialWith(randomBytes(32))),
    await firstBytes(dialWith(secret)),
  ];
  const clock = new MockClock(t);
  const ports = await freePorts(2);
  const streams: Uint8Array[] = [];
  const node = await startNode(t, 0, ports, { takeStream: (_fd, head) => streams.push(head) });
  const { handshakesOfAddress: each, handshakesOfStrangers: all } = bounds;
  // A budget may be overdrawn by one.
  t.equal(await answersTo(node.port, foreign, times(each.burst + 20, '127.0.0.2')), each.burst + 1);
  const many = Array.from({ length: all.burst }, (_, index) => `127.0.1.${index + 1}`);
  t.equal(await answersTo(node.port, foreign, many), all.burst - each.burst, 'many addresses share a budget');
  t.equal(await answersTo(node.port, recorded, times(5, '127.0.0.2')), 1, "a member's tag counts once");
  const untagged = await insider(node.port);
  t.ok(untagged.writable, "a member's address has its own budget");
  untagged.destroy();
  t.equal(await answersTo(node.port, foreign, times(each.burst + 20, '127.0.0.1')), each.burst);

  const peer = await startNode(t, 1, ports);
  t.ok(await clock.until(() => node.up.length === 1 && peer.up.length === 1), 'members meet without a retry');
  const fabricHello = (connection: string): Buffer =>
    Buffer.concat([
      Buffer.from('FLONHL01'),
      Buffer.alloc(8),
      Buffer.from(connection, 'hex'),
      Buffer.alloc(48),
    ]);
  await answersTo(node.port, fabricHello('00'.repeat(8)), ['127.0.0.1', '127.0.0.2']);
  t.equal(streams.length, 0, "no stranger's stream reaches the fabric");
  await answersTo(node.port, fabricHello(node.up[0]!.connection), times(3, '127.0.0.1'));
  t.equal(streams.length, 1, "the member's does, and no replay of it");

  clock.advance(1000);
  t.equal(await answersTo(node.port, foreign, times(each.burst, '127.0.0.2')), each.perSecond);
});

t.test('silent strangers do not evict a member during its handshake', async (t) => {
  const head = await firstBytes(dialWith(secret));
  const clock = new MockClock(t);
  const node = await startNode(t, 0, await freePorts(2));
  const member = connect(node.port, '127.0.0.1');
  member.write(head);
  await once(member, 'data');
  const silent = times(2 * bounds.bootstrapConnectionsMax, '127.0.0.1').map((host) =>
    connect(node.port, host),
  );
  for (const socket of silent) void ended(socket);
  t.ok(
    await clock.until(() => silent.filter(({ closed }) => closed).length > bounds.bootstrapConnectionsMax),
  );
  t.notOk(member.readableEnded || member.destroyed);
  for (const socket of [member, ...silent]) socket.destroy();
});

t.test('a TLS session of a replaced secret is not resumed', async (t) => {
  const node = await startNode(t, 0, await freePorts(2));
  const first = await insider(node.port);
  const session = first.getSession();
  first.destroy();
  node.bootstrap.setSecrets(randomBytes(bounds.secretBytes), []);
  await t.rejects(insider(node.port, { session }));
});

t.test('who drips a hello is sent away in time', async (t) => {
  const ports = await freePorts(2);
  const node = await startNode(t, 0, ports);
  const clock = new MockClock(t);
  // A TLS record that announces 16 KiB of a handshake and never brings them; and an insider's hello.
  const outsider = connect(node.port, '127.0.0.1');
  const record = Buffer.concat([Buffer.from('1603014000010000', 'hex'), Buffer.alloc(16_384, 1)]);
  const inside = await insider(node.port);
  const greeting = framed(hello({ descriptor: randomBytes(2000) }));
  const closed = Promise.all([ended(outsider), ended(inside)]);
  t.ok(await clock.until(() => node.bootstrap.strangersNow === 2));
  const steps = 20;
  for (let sent = 0; sent < steps; sent++) {
    outsider.write(record.subarray(sent, sent + 1));
    inside.write(greeting.subarray(sent, sent + 1));
    await new Promise((resolve) => setImmediate(resolve));
    clock.advance(bounds.bootstrapHandshakeMs / steps);
  }
  t.ok(await clock.until(() => node.bootstrap.refused.unfinished === 2), 'no byte extends the deadline');
  await closed;
  t.same([node.up, node.refused], [[], []]);
  t.equal(node.bootstrap.strangersNow, 0);
});

/** Stands between a member and the node on `port`, and keeps what the member sent. */
async function recorder(
  t: { teardown(handler: () => void): void },
  port: number,
): Promise<{ port: number; sent: Buffer[]; cut(): void }> {
  const sent: Buffer[] = [];
  const sockets: Socket[] = [];
  const server = createServer((near) => {
    const far = connect(port, '127.0.0.1');
    sockets.push(near, far);
    for (const socket of [near, far]) socket.on('error', () => undefined);
    near.on('data', (chunk: Buffer) => {
      sent.push(chunk);
      far.write(chunk);
    });
    far.on('data', (chunk: Buffer) => void near.write(chunk));
    near.on('close', () => far.destroy());
    far.on('close', () => near.destroy());
  });
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', () => resolve()));
  t.teardown(() => {
    server.close();
    for (const socket of sockets) socket.destroy();
  });
  const cut = (): void => sockets.splice(0).forEach((socket) => socket.destroy());
  return { port: (server.address() as AddressInfo).port, sent, cut };
}

t.test('what was said before is of no use to who says it again', async (t) => {
  const ports = await freePorts(2);
  const node = await startNode(t, 0, ports);
  // Member 1 reaches the node through somebody who writes down every byte.
  const tap = await recorder(t, node.port);
  const peer = await startNode(t, 1, [tap.port, ports[1]!]);
  t.ok(await waitUntil(() => node.up.length === 1 && peer.up.length === 1, soon));
  const recorded = Buffer.concat(tap.sent);
  t.ok(recorded.length > 200);
  const replay = connect(node.port, '127.0.0.1');
  replay.write(recorded);
  await ended(replay);
  const { secret, version, other, unfinished } = node.bootstrap.refused;
  t.equal(secret + version + other + unfinished, 1, 'refused and counted');
  t.equal(node.up.length, 1, 'a recorded conversation lets nobody in');
  t.same(node.down, [], 'nor does it send away who is in');

  // An insider that repeats a member's hello, nonce and all, gets a connection of another name: the other half
  // of the name is the node's own.
  const same = framed(hello());
  for (const count of [2, 3]) {
    const socket = await insider(node.port);
    socket.write(same);
    t.ok(await waitUntil(() => node.up.length >= count, soon));
  }
  const names = node.up.map(({ connection }) => connection);
  t.equal(new Set(names).size, names.length, 'no name twice');
});

t.test('who is on the way learns nothing of the cluster', async (t) => {
  const node = await startNode(t, 0, await freePorts(2));
  let heard = '';
  const relay = createServer((near) => {
    const far = connect(node.port, '127.0.0.1');
    for (const [from, to] of [
      [near, far],
      [far, near],
    ] as const) {
      from.on('data', (bytes: Buffer) => (heard += bytes.toString('latin1')));
      from.on('error', () => to.destroy());
      from.pipe(to);
    }
  });
  await new Promise<void>((resolve) => relay.listen(0, '127.0.0.1', resolve));
  t.teardown(() => relay.close());
  const socket = await insider((relay.address() as AddressInfo).port);
  socket.write(framed(hello()));
  t.ok(await waitUntil(() => node.up.length === 1, soon));
  socket.destroy();
  t.ok(heard.length > 100);
  t.notMatch(heard, 'test-00000001');
  t.notMatch(heard, Buffer.from(secret).toString('latin1'));
});

t.test('a connection that breaks as soon as it is made is not made without end', async (t) => {
  const clock = new MockClock(t);
  const ports = await freePorts(2);
  const [a, b] = [await startNode(t, 0, ports), await startNode(t, 1, ports)];
  t.ok(await clock.until(() => a.up.length === 1 && b.up.length === 1));
  const redialDelayMs = async (): Promise<number> => {
    const count = b.up.length;
    b.bootstrap.reset(0);
    t.ok(await clock.until(() => a.down.length === count && b.down.length === count));
    const delayMs = clock.nextTimeoutMs;
    clock.advance(delayMs);
    t.ok(await clock.until(() => a.up.length > count && b.up.length > count));
    return delayMs;
  };
  const { bootstrapRedialMinMs: minMs, bootstrapRedialMaxMs: maxMs } = bounds;
  for (let breaks = 0; breaks < 8; breaks++)
    t.equal(await redialDelayMs(), Math.min(minMs * 2 ** breaks, maxMs));
  clock.advance(bounds.bootstrapSettledMs);
  t.equal(await redialDelayMs(), minMs, 'a connection that lasted resets the back-off');
});
