/** The serial console that the pages of `falcon ui` share. */
import { once } from 'node:events';
import { Duplex } from 'node:stream';
import t from 'tap';

import { bounds } from '../../src/lib/bounds.js';
import { FalconError } from '../../src/lib/errors.js';
import { SharedConsole } from '../../src/ui/shared-console.js';
import { codeOfAnswer } from '../support/error-code.js';
import { callApi, FakeVm, serveFakes } from '../support/ui.js';

const forever = new AbortController().signal;

/** Waits for output from `from` on. */
async function read(
  { console }: FakeVm,
  from: number,
): Promise<{ offset: number; next: number; text: string }> {
  for (;;) {
    const { offset, next, data } = await console.read(from, forever);
    if (data !== '') return { offset, next, text: Buffer.from(data, 'base64').toString('latin1') };
  }
}

t.test('each reader gets every byte once', async (t) => {
  const vm = new FakeVm('db');
  vm.serial.push(Buffer.from([0x61, 0x00, 0xff]));
  t.same(await read(vm, 0), { offset: 0, next: 3, text: 'a\x00\xff' });
  const waiting = [read(vm, 3), read(vm, 3)];
  vm.serial.push('b');
  for (const piece of await Promise.all(waiting)) t.same(piece, { offset: 3, next: 4, text: 'b' });
  t.same(await vm.console.read(4, AbortSignal.abort()), {
    offset: 4,
    next: 4,
    data: '',
    status: 'attached to h1',
  });
  t.match(await read(vm, 99), { offset: 0, next: 4 }, 'a position that does not exist');
});

t.test('a guest that floods costs bounded memory, and a slow reader learns of the gap', async (t) => {
  const vm = new FakeVm('db');
  vm.serial.push(Buffer.alloc(5 * bounds.uiConsoleKeptBytes));
  t.match(await read(vm, 0), { offset: 4 * bounds.uiConsoleKeptBytes, next: 5 * bounds.uiConsoleKeptBytes });
});

t.test('a failure reaches the reader, and the next request attaches again', async (t) => {
  const vm = new FakeVm('db');
  vm.failure = new FalconError('DAEMON_UNREACHABLE');
  t.equal(await codeOfAnswer(read(vm, 0)), 'DAEMON_UNREACHABLE');
  t.equal(await codeOfAnswer(vm.console.write(Buffer.from('x'))), 'DAEMON_UNREACHABLE');
  vm.failure = null;
  vm.serial.push('old');
  const { next } = await read(vm, 0);
  const waiting = codeOfAnswer(read(vm, next));
  vm.serial.destroy(new FalconError('ADMIN_BUSY'));
  t.equal(await waiting, 'ADMIN_BUSY');
  await vm.console.write(Buffer.from('y'));
  vm.serial.push('old');
  t.not((await read(vm, next)).offset, next, 'repeated output does not pass for new');
  t.equal(vm.typed, 'y');
  vm.console.close();
  await once(vm.serial, 'close');
});

t.test('input that the guest does not read is refused', async (t) => {
  const stuck = new Duplex({ read: () => undefined, write: () => undefined });
  const console = new SharedConsole(async () => stuck);
  await console.write(Buffer.alloc(bounds.uiBodyMaxBytes + 1));
  t.equal(await codeOfAnswer(console.write(Buffer.from('x'))), 'GUEST_WRONG_STATE');
});

t.test('input is a write', async (t) => {
  const vm = new FakeVm('db');
  const [readOnly, writable] = [await serveFakes(t, [vm], false), await serveFakes(t, [vm], true)];
  t.match(await callApi(readOnly, '/vms/db/console', { data: btoa('no') }), { status: 403 });
  t.match(await callApi(writable, '/vms/db/console', { data: 'not base64' }), { status: 400 });
  t.match(await callApi(writable, '/vms/db/console', { data: btoa('yes') }), { status: 200 });
  t.equal(vm.typed, 'yes');
  for (const from of ['-1', '1.5', 'x'])
    t.match(await callApi(readOnly, `/vms/db/console?from=${from}`), { status: 400 });
});
