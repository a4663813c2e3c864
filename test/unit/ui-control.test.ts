/** Who may start, stop and see a VM through `falcon ui`. */
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { get } from 'node:http';
import { join } from 'node:path';
import t from 'tap';
import { WebSocket } from 'ws';

import { ByteReader } from '../../src/lib/byte-reader.js';
import { FalconError } from '../../src/lib/errors.js';
import { clientMessages, fullUpdateRequest, greetServer } from '../../src/lib/rfb.js';
import { streamPair } from '../../src/lib/stream-pair.js';
import { VncRelay } from '../../src/operations/observe/console-relay.js';
import { runFalcon } from '../../src/ui/run-falcon.js';
import type { UiServer } from '../../src/ui/server.js';
import { temporaryDirectory } from '../support/directory.js';
import { callApi, FakeVm, serveFakes } from '../support/ui.js';

/** Its first message, or why there is none. */
function greeting(
  { origin }: UiServer,
  token: string,
  headers = {},
  path = '/vms/db/display',
): Promise<string> {
  const socket = new WebSocket(`${origin.replace('http', 'ws')}/api/v1${path}`, ['rfb', `token.${token}`], {
    headers,
  });
  return new Promise<string>((resolve) => {
    socket.on('message', (data: Buffer) => resolve(`${socket.protocol} ${data.toString()}`));
    socket.on('error', (error) => resolve(error.message));
    socket.on('close', (_code, reason) => resolve(reason.toString()));
  }).finally(() => socket.terminate());
}

void t.test('an action runs by itself, one at a time, and only on a server that allows writes', async (t) => {
  const vm = new FakeVm('db');
  const [reader, writer] = [await serveFakes(t, [vm], false), await serveFakes(t, [vm], true)];
  for (const name of ['start', 'shutdown', 'reboot', 'backup'])
    t.match(await callApi(reader, `/vms/db/${name}`, {}), {
      status: 403,
      body: { error: { code: 'READ_ONLY' } },
    });
  t.match(await callApi(writer, '/vms/db/backup', {}), {
    status: 200,
    body: { name: 'backup', state: 'running' },
  });
  const finishBackup = vm.finish;
  t.match(await callApi(writer, '/vms/db/reboot', {}), { status: 200 }, 'a backup is in the way of nothing');
  t.match(await callApi(writer, '/vms/db/shutdown', {}), { status: 409 });
  finishBackup();
  t.match((await callApi(reader, '/vms/db')).body, {
    action: { name: 'reboot', state: 'running', detail: 'reboot is under way' },
  });
  vm.finish(new FalconError('REBOOT_TIMEOUT'));
  t.match((await callApi(reader, '/vms/db')).body, {
    action: { state: 'failed', error: { code: 'REBOOT_TIMEOUT' } },
  });
  t.same(vm.begun, ['backup', 'reboot']);
});

void t.test('an action takes no option as a name, and no image that is not listed', async (t) => {
  const vm = new FakeVm('db');
  const images = temporaryDirectory(t);
  writeFileSync(join(images, 'a.iso'), '');
  const server = await serveFakes(t, [vm], true, [images]);
  for (const [name, input] of [
    ['snapshot', { name: '--force' }],
    ['revert', { point: '../a' }],
    ['eject', { drive: '-h' }],
    ['insert', { drive: 'cdrom0', iso: join(images, 'b.iso') }],
    ['insert', { drive: 'cdrom0', iso: `${images}/../a.iso` }],
  ] as const)
    t.match(await callApi(server, `/vms/db/${name}`, input), { status: 400 }, name);
  t.match(await callApi(server, '/vms/db/agent', { execute: 'guest-ping' }), { status: 404 });
  const input = { drive: 'cdrom0', iso: join(images, 'a.iso') };
  t.match(await callApi(server, '/vms/db/insert', input), { status: 200 });
  t.same(vm.inputs, [input]);
});

void t.test("an action's command reports its lines and its error", async (t) => {
  const lines: string[] = [];
  const output = { out: (line: string) => void lines.push(line), say: () => undefined };
  await runFalcon(['--version'], output);
  t.match(lines[0], /\d+\.\d+/);
  await t.rejects(runFalcon(['status', temporaryDirectory(t)], output), { code: 'NOT_INITIALISED' });
});

void t.test('the display is also a plain stream, for Cockpit', async (t) => {
  const vm = new FakeVm('db');
  const server = await serveFakes(t, [vm], false);
  const upgrade = (token: string): Promise<string> =>
    new Promise((resolve) => {
      const headers = { Connection: 'Upgrade', Upgrade: 'rfb', Authorization: `Bearer ${token}` };
      get(`${server.origin}/api/v1/vms/db/display`, { headers })
        .on('response', ({ statusCode, statusMessage }) => resolve(`${statusCode} ${statusMessage}`))
        .on('upgrade', (_response, socket, head) => {
          socket.unshift(head);
          socket.once('data', (data) => resolve(data.toString())).on('error', () => socket.destroy());
        });
    });
  t.equal(await upgrade(server.token), 'view');
  t.equal(await upgrade('wrong'), '401 Unauthorized');
  vm.failure = new FalconError('NO_DISPLAY', 'ü');
  t.match(await upgrade(server.token), /^409 NO_DISPLAY: /);
});

void t.test('the display has the guards of the API', async (t) => {
  const vm = new FakeVm('db');
  const [reader, writer] = [await serveFakes(t, [vm], false), await serveFakes(t, [vm], true)];
  t.equal(await greeting(writer, writer.token), 'rfb control');
  t.equal(await greeting(reader, reader.token), 'rfb view');
  t.match(await greeting(writer, reader.token), '401');
  t.match(await greeting(writer, writer.token, { Origin: 'http://example.invalid' }), '403');
  t.match(await greeting(writer, writer.token, { Host: 'example.invalid' }), '403');
  t.match(await greeting(writer, writer.token, {}, '/vms/other/display'), '404');
  vm.failure = new FalconError('NO_DISPLAY', 'ü'.repeat(200));
  t.match(await greeting(writer, writer.token), /^NO_DISPLAY: /);
});

void t.test('a viewer that may only look reaches the guest with no key and no pointer', async (t) => {
  const [[viewer, viewerEnd], [guest, guestEnd]] = [streamPair(), streamPair()];
  const relay = new VncRelay(viewerEnd, true);
  void relay.readUser();
  void relay.readGuest(guestEnd);
  await greetServer(viewer);
  guest.write(Buffer.alloc(24));
  await once(viewer, 'readable');
  const request = fullUpdateRequest({ width: 1, height: 1 });
  for (const [type, bytes] of [
    [clientMessages.key, 8],
    [clientMessages.pointer, 6],
    [clientMessages.extendedKey, 12],
  ] as const)
    viewer.write(Buffer.concat([Buffer.of(type)], bytes));
  viewer.write(request);
  t.same(await new ByteReader(guest).read(request.length), request);
});
