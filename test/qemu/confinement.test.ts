// What a guest that controls its QEMU or its swtpm can open. The monitor makes a real QEMU try, and an unconfined one is the control.
import { execFile, spawnSync } from 'node:child_process';
import { chmodSync, mkdtempSync, rmSync, statSync, symlinkSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';

import t, { type Test } from 'tap';

import { launchCommand, whyUnconfined } from '../../src/adapters/qemu/confinement.js';
import { swtpmAccess } from '../../src/adapters/qemu/swtpm.js';
import { messageOf } from '../../src/lib/errors.js';
import { temporaryDirectory } from '../support/directory.js';
import { Host } from './host.js';
import { cannotRun, qemuBinary } from './lab.js';

t.setTimeout(300_000);
const skip = cannotRun() || (whyUnconfined(null)?.cause === 'kernel' && 'this kernel has no Landlock');

/** In /dev/shm, and open to every user. */
function openDirectory(t: Test): { readonly directory: string; readonly file: string } {
  const directory = mkdtempSync('/dev/shm/falcon-test-');
  t.teardown(() => rmSync(directory, { recursive: true }));
  const file = join(directory, 'other.raw');
  writeFileSync(file, Buffer.alloc(4096));
  chmodSync(directory, 0o777);
  chmodSync(file, 0o666);
  return { directory, file };
}

async function outcomesOf(t: Test, host: Host): Promise<Record<string, string>> {
  const { directory, file } = openDirectory(t);
  const unix = (path: string): object => ({
    addr: { type: 'unix', data: { path } },
    server: true,
    wait: false,
  });
  const chardev = (id: string, type: string, data: object): object => ({ id, backend: { type, data } });
  const attempts = {
    read: ['blockdev-add', { driver: 'file', 'node-name': 'r', filename: file, 'read-only': true }],
    write: ['chardev-add', chardev('write', 'file', { out: file, append: true })],
    create: ['pmemsave', { val: 0, size: 1, filename: join(directory, 'new') }],
    // Open to every user, as /dev/infiniband/uverbs0 is.
    device: ['chardev-add', chardev('device', 'file', { out: '/dev/zero' })],
    listen: ['chardev-add', chardev('listen', 'socket', unix(join(directory, 'socket')))],
  } as const;
  await host.guest.prepare(host);
  const outcomes: Record<string, string> = {};
  for (const [name, [command, args]] of Object.entries(attempts))
    outcomes[name] = await host.guest.execute(command, { ...args }).then(() => 'allowed', messageOf);
  return outcomes;
}

void t.test("QEMU opens nothing but its VM's files", { skip }, async (t) => {
  const control = await outcomesOf(t, new Host(t, { isConfined: false }));
  t.same(new Set(Object.values(control)), new Set(['allowed']));
  for (const [name, outcome] of Object.entries(await outcomesOf(t, new Host(t))))
    t.match(outcome, /Permission denied/, name);
});

/** Passes a file to the monitor, and prints the answer. */
const addDescriptor = String.raw`
import os, socket, sys
monitor = socket.socket(socket.AF_UNIX); monitor.connect(sys.argv[1]); lines = monitor.makefile()
monitor.sendall(b'{"execute":"qmp_capabilities"}'); lines.readline(); lines.readline()
socket.send_fds(monitor, [b'{"execute":"add-fd","arguments":{"fdset-id":7}}'], [os.open(sys.argv[2], os.O_RDWR)])
lines.readline()
monitor.sendall(b'{"execute":"blockdev-add","arguments":{"driver":"file","node-name":"new","filename":"/dev/fdset/7"}}')
print(lines.readline())
`;

void t.test(
  'QEMU still gets linked disks, its core, passed descriptors and the sockets of backups',
  { skip },
  async (t) => {
    const [own, other] = [openDirectory(t), openDirectory(t)];
    const path = join(temporaryDirectory(t), 'link');
    symlinkSync(own.file, path);
    const disk = { name: 'disk0', path, beside: `${path}.copy`, bytes: 4096, bus: 'virtio-blk' } as const;
    const host = new Host(t, { disks: [disk], kernel: null, initrd: null, memoryMiB: 16 });
    await host.guest.prepare(host);
    await host.guest.growDisk(disk.name, 8192);
    t.equal(statSync(own.file).size, 8192);
    t.ok(statSync(await host.guest.dump(false, 60_000)).size > host.guest.ramBytes, 'a core is written');

    const words = ['-c', addDescriptor, join(host.directory, 'qmp.sock'), other.file];
    t.match((await promisify(execFile)('python3', words)).stdout, /"return"/);

    const socket = join(other.directory, 'nbd');
    const server = createServer((peer) => peer.destroy()).listen({ path: socket, writableAll: true });
    t.teardown(() => void server.close());
    const data = { addr: { type: 'unix', data: { path: socket } }, server: false };
    await t.resolves(host.guest.execute('chardev-add', { id: 'nbd', backend: { type: 'socket', data } }));
  },
);

void t.test("under swtpm's rules even root can change no file", { skip }, async (t) => {
  const { directory, file } = openDirectory(t);
  const attempts = [
    ...[`open(F, '<', '${file}')`, `open(F, '>>', '${file}')`, `truncate('${file}', 0)`, `unlink('${file}')`],
    ...[`mkdir('${directory}/new')`, `opendir(D, '${directory}')`, `open(F, '+<', '/dev/zero')`],
    `open(F, '<', '/proc/${process.pid}/environ')`,
  ];
  const script = attempts.map((attempt) => `print ${attempt} ? "allowed\\n" : "$!\\n";`).join('');
  const [program, words] = launchCommand(['/usr/bin/perl', '-e', script], swtpmAccess);
  const { stdout } = spawnSync(program, words, { encoding: 'utf8', env: {} });
  t.equal(stdout, 'Permission denied\n'.repeat(attempts.length));
});

void t.test('a QEMU whose files are unknown runs unconfined, with a reason', { skip }, async (t) => {
  t.equal(whyUnconfined(qemuBinary()), null);
  const directory = temporaryDirectory(t);
  const [wrapper, bare] = [join(directory, 'wrapper'), join(directory, 'bare')];
  symlinkSync(qemuBinary(), bare);
  t.match(whyUnconfined(bare), { cause: 'program', detail: /no firmware beside it/ });
  symlinkSync(join(dirname(qemuBinary()), 'share'), join(directory, 'share'));
  writeFileSync(wrapper, `#!/bin/sh\nexec ${bare} "$@"\n`, { mode: 0o755 });
  t.match(whyUnconfined(wrapper), { cause: 'program', detail: /Permission denied/ });
});
