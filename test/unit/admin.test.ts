/** The admin socket: answers, refusals, and clients that mean no good. */
import { spawnSync } from 'node:child_process';
import { existsSync, statSync, writeFileSync } from 'node:fs';
import { connect, createServer, type Socket } from 'node:net';
import { join } from 'node:path';

import { callDaemon } from '../../src/api/admin/client.js';
import { errorFrom, LineSplitter } from '../../src/api/admin/protocol.js';
import { type AdminHandlers, startAdminServer } from '../../src/api/admin/server.js';
import { bounds } from '../../src/lib/bounds.js';
import { FalconError } from '../../src/lib/errors.js';
import { sleep, waitUntil } from '../../src/lib/time.js';
import { temporaryDirectory } from '../support/directory.js';
import { codeOfAnswer } from '../support/error-code.js';
import { MockClock } from '../support/mock-clock.js';

import t from 'tap';

const handlers: AdminHandlers = {
  status: (params) => ({ params }) as never,
  boot: ({ members }) => ({ waitsFor: members }),
  config: () => undefined,
  'transfer-leader': () => Promise.reject(new FalconError('TRANSFER_REFUSED', 'not today')),
};

async function serve(
  t: Tap,
  options: { slowMs?: number; idleMs?: number; handlers?: AdminHandlers } = {},
): Promise<string> {
  const path = join(temporaryDirectory(t), 'admin.sock');
  const server = await startAdminServer(path, options.handlers ?? handlers, {
    slowMs: options.slowMs ?? 1000,
    idleMs: options.idleMs ?? bounds.adminIdleMs,
  });
  t.teardown(() => server.close());
  return path;
}

interface Tap {
  teardown(handler: () => unknown): void;
}

/** All that comes back on a raw connection until it is closed, or `lines` lines. */
function talk(path: string, send: string | Buffer, lines = Infinity): Promise<string> {
  return new Promise((resolve) => {
    let got = '';
    const socket = connect(path, () => socket.write(send));
    const finish = (): void => {
      socket.destroy();
      resolve(got);
    };
    socket.on('data', (chunk) => {
      got += chunk.toString();
      if (got.split('\n').length > lines) finish();
    });
    socket.on('error', () => undefined);
    socket.on('close', finish);
  });
}

void t.test('a request is answered', async (t) => {
  const path = await serve(t);
  t.same(await callDaemon(path, 'boot', { members: ['a', 'ü'] }), { waitsFor: ['a', 'ü'] });
  t.equal(await callDaemon(path, 'config'), null);
  t.equal(await codeOfAnswer(callDaemon(path, 'transfer-leader')), 'TRANSFER_REFUSED');
  t.equal(statSync(path).mode & 0o777, 0o600, 'for its owner alone');
  const several = '{"id":1,"method":"status"}\n{"id":"b","method":"none"}\n{"id":3,"method":"toString"}\n';
  const replies = (await talk(path, several, 3)).trim().split('\n');
  t.equal(replies[0], '{"id":1,"result":{"params":{}}}');
  t.match(replies[1], '{"id":"b","error":{"code":"METHOD_UNKNOWN"');
  t.match(replies[2], '{"id":3,"error":{"code":"METHOD_UNKNOWN"', 'not a property of every object');
});

void t.test('garbage is refused with a code, and the connection ends', async (t) => {
  const path = await serve(t);
  for (const garbage of [
    '\n',
    'GET / HTTP/1.1\r\n',
    '{"id":1}\n',
    '[]\n',
    '{"id":null,"method":"status"}\n',
    '{"id":1,"method":"status","x":1}\n',
    '\0\0\xff\n',
  ]) {
    t.match(
      await talk(path, garbage),
      /^\{"id":null,"error":\{"code":"REQUEST_INVALID".*\}\n$/,
      JSON.stringify(garbage),
    );
  }
  t.equal(await codeOfAnswer(callDaemon(path, 'status')), 'OK', 'others are still answered');
});

void t.test('a line that never ends is refused', async (t) => {
  const path = await serve(t);
  t.match(await talk(path, Buffer.alloc(bounds.adminLineMaxBytes + 1, 'x')), 'REQUEST_TOO_LARGE');
  t.match(
    await talk(path, '{"id":1,"method":"status"}\n'.repeat(20_000)),
    'REQUEST_TOO_LARGE',
    'requests without end',
  );
  t.equal(await codeOfAnswer(callDaemon(path, 'status')), 'OK');
});

void t.test('a client that does not finish its line is refused', async (t) => {
  const path = await serve(t, { slowMs: 100 });
  t.match(await talk(path, '{"id":1,'), 'REQUEST_SLOW');
});

void t.test('a client is not idle while it waits for an answer', async (t) => {
  const status = (): never => sleep(900).then(() => 'late') as never;
  const path = await serve(t, { idleMs: 300, handlers: { status } });
  t.match(await talk(path, '{"id":1,"method":"status"}\n'), /^.*"result":"late".*\n.*REQUEST_SLOW.*idle/);
});

void t.test('a client that does not take its answers is dropped', async (t) => {
  const big = 'x'.repeat(900_000);
  const clock = new MockClock(t);
  let answered = false;
  const status = (): never => {
    answered = true;
    return big as never;
  };
  const path = await serve(t, { slowMs: 100, handlers: { status } });
  const socket = connect(path);
  socket.on('error', () => undefined);
  let closed = false;
  socket.on('close', () => (closed = true));
  socket.pause();
  socket.write('{"id":1,"method":"status"}\n'.repeat(20));
  t.ok(await clock.until(() => answered));
  clock.advance(100);
  socket.resume();
  t.ok(await clock.until(() => closed));
  t.equal(await codeOfAnswer(callDaemon(path, 'status')), 'OK');
});

void t.test('an answer that is too large is refused', async (t) => {
  const path = await serve(t, { handlers: { status: () => 'x'.repeat(bounds.adminLineMaxBytes) as never } });
  t.equal(await codeOfAnswer(callDaemon(path, 'status')), 'REQUEST_TOO_LARGE');
});

void t.test('connections are bounded', async (t) => {
  const path = await serve(t);
  const sockets: Socket[] = [];
  t.teardown(() => sockets.forEach((socket) => socket.destroy()));
  for (let i = 0; i < bounds.adminConnectionsMax; i++) {
    const socket = connect(path);
    sockets.push(socket);
    await new Promise((resolve) => socket.once('connect', resolve));
  }
  t.match(await talk(path, ''), 'ADMIN_BUSY');
  sockets[0]?.destroy();
  t.ok(
    await waitUntil(async () => (await codeOfAnswer(callDaemon(path, 'status'))) === 'OK', {
      timeoutMs: 60_000,
      everyMs: 20,
    }),
  );
});

void t.test('one daemon a socket', async (t) => {
  const path = await serve(t);
  t.equal(await codeOfAnswer(startAdminServer(path, handlers)), 'ALREADY_RUNNING');
  t.equal(await codeOfAnswer(callDaemon(path, 'status')), 'OK', 'the first one keeps it');

  const stale = join(temporaryDirectory(t), 'admin.sock');
  const script = `require('node:net').createServer().listen(${JSON.stringify(stale)}, () => process.kill(process.pid, 'SIGKILL'))`;
  spawnSync(process.execPath, ['-e', script]);
  t.ok(existsSync(stale), 'a dead daemon leaves its socket');
  const server = await startAdminServer(stale, handlers);
  t.equal(await codeOfAnswer(callDaemon(stale, 'status')), 'OK');
  await server.close();
  await server.close();
  t.notOk(existsSync(stale));

  const file = join(temporaryDirectory(t), 'admin.sock');
  writeFileSync(file, 'precious');
  t.equal(
    await codeOfAnswer(startAdminServer(file, handlers)),
    'ALREADY_RUNNING',
    'a file that is no socket stays',
  );
  t.ok(existsSync(file));
});

void t.test('a daemon that is not there, or says nothing', async (t) => {
  const directory = temporaryDirectory(t);
  const path = join(directory, 'mute.sock');
  t.equal(await codeOfAnswer(callDaemon(path, 'status')), 'DAEMON_UNREACHABLE');
  const mute = createServer((socket) => t.teardown(() => socket.destroy())).listen(path);
  t.teardown(() => mute.close());
  await new Promise((resolve) => mute.once('listening', resolve));
  t.equal(await codeOfAnswer(callDaemon(path, 'status', {}, { timeoutMs: 100 })), 'DAEMON_TIMEOUT');
});

void t.test('lines may be cut anywhere', (t) => {
  const text = '{"a":"häß"}\n\n{"b":2}\nrest';
  const bytes = Buffer.from(text);
  for (let cut = 0; cut <= bytes.length; cut++) {
    const splitter = new LineSplitter();
    t.same(
      [...splitter.take(bytes.subarray(0, cut)), ...splitter.take(bytes.subarray(cut))],
      text.split('\n').slice(0, -1),
    );
  }
  t.end();
});

void t.test('parameters are checked before the handler runs, and unknown ones are ignored', async (t) => {
  const path = await serve(t);
  await t.rejects(callDaemon(path, 'boot', { members: [7] } as never), {
    code: 'REQUEST_INVALID',
    path: 'members[0]',
    detail: 'must be text (got 7)',
  });
  t.same(await callDaemon(path, 'boot', { members: ['a'], later: true } as never), { waitsFor: ['a'] });
  const deep = `{"id":1,"method":"boot","params":${'['.repeat(100_000)}${']'.repeat(100_000)}}\n`;
  t.match(await talk(path, deep), /"code":"REQUEST_INVALID".*levels deep/);
});

void t.test('an error keeps its code, detail and node, and one without a detail its text', async (t) => {
  const failure = new FalconError('SYNC_REFUSED', 'no guest', { node: 'h2' });
  const path = await serve(t, { handlers: { sync: () => Promise.reject(failure) } });
  const { code, detail, node, message } = failure;
  await t.rejects(callDaemon(path, 'sync', { node: 'h2' }), { code, detail, node, message });
  t.has(errorFrom({ code, message }), { code, detail, message });
});
