/** What the next daemon accepts from a waiting QEMU, for which a script stands in. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, ftruncateSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import t, { type Test } from 'tap';

import { keptNames, type Orphan, type SilentQemu, takeOrphan } from '../../src/adapters/qemu/orphan.js';
import { SharedFile } from '../../src/adapters/qemu/shared-file.js';
import { bounds } from '../../src/lib/bounds.js';
import { temporaryDirectory } from '../support/directory.js';

/** It answers one connection. Its first argument has a Python expression for each descriptor. */
const standIn = String.raw`
import json, os, socket, sys
def memfd(size=0):
    fd = os.memfd_create('test'); os.ftruncate(fd, size); return fd
def note():
    fd = memfd()
    fields = dict(format=1, identity='', ramName='h1.ram', diskBytes=[], limited=[], qemuVersion=None, mark=None)
    fields['devices'] = dict(drives=[], rescue=None, unplugged=[])
    os.write(fd, json.dumps(fields).encode()); return fd
def file(name, flags=os.O_RDWR | os.O_CREAT): return os.open(name, flags)
def channel(): return socket.socketpair()[0].detach()
fds = [eval(one) for one in json.loads(sys.argv[1])]
listener = socket.socket(socket.AF_UNIX); listener.bind('qemu.sock'); listener.listen(); print(flush=True)
socket.send_fds(listener.accept()[0], [b'1'], fds)
sys.stdin.read()
`;

const correct = {
  ...{ note: 'note()', flows: 'memfd()', ram: 'file("h1.ram")', core: 'file("core")' },
  ...{ dirty: 'memfd()', state: 'memfd()', screen: 'memfd()' },
  ...{ monitor: 'channel()', console: 'channel()', ready: 'channel()', log: 'channel()' },
  ...{ tap: 'file("/dev/null")', link: 'channel()' },
};
const pointer = 'file("private", os.O_PATH)';

async function take(t: Test, changes: Partial<typeof correct>): Promise<Orphan | SilentQemu | null> {
  const cwd = temporaryDirectory(t);
  writeFileSync(join(cwd, 'private'), 'private');
  const place = { vmSocket: join(cwd, 'vm.sock'), orphanSocket: join(cwd, 'qemu.sock'), user: null };
  const sent = [...keptNames, 'tap' as const, 'link' as const].map((name) => changes[name] ?? correct[name]);
  const words = ['-IS', '-c', standIn, JSON.stringify(sent), '-netdev', `tap,falcon=${place.vmSocket}`];
  const child = spawn('/usr/bin/python3', words, { cwd, stdio: ['pipe', 'pipe', 'inherit'] });
  t.teardown(() => child.kill('SIGKILL'));
  await once(child.stdout, 'data');
  const found = await takeOrphan(place, bounds.orphanAnswerMs);
  if (found !== null && 'fds' in found)
    t.teardown(() =>
      [...Object.values(found.fds), ...found.taps, ...found.links].forEach((fd) => closeSync(fd)),
    );
  return found;
}

void t.test('correct descriptors are taken, also with removed memory', async (t) => {
  for (const changes of [{}, { ram: 'memfd()' }]) t.same(((await take(t, changes)) as Orphan).refusals, []);
});

void t.test('a wrong scratch file is never used, and does not cost the guest', async (t) => {
  const { fds, refusals } = (await take(t, {
    flows: 'channel()',
    dirty: `memfd(${bounds.qemuFileMaxBytes + 1})`,
    state: 'file("private")',
    screen: pointer,
    core: 'file("private", os.O_RDONLY)',
  })) as Orphan;
  t.match(refusals, [
    /"flows" is no memfd/,
    /"dirty" has more than/,
    /"state" is no memfd/,
    /"screen" is not open for reading and writing/,
    /"core" is not open for reading and writing/,
  ]);
  t.throws(() => new SharedFile(fds.screen).read(), { code: 'VM_LINK' });
  t.throws(() => new SharedFile(fds.state).loadFrom('/proc/self/comm'), { code: 'SYNC_MEMORY' });
});

void t.test('any other wrong descriptor keeps the guest waiting', async (t) => {
  const wrong = [
    { note: pointer },
    { note: 'memfd(1 << 30)' },
    { ram: pointer },
    { ram: 'file("private")' },
    { monitor: 'file("private")' },
    { tap: 'file("/dev/zero")' },
    { link: 'memfd()' },
  ];
  const found = await Promise.all(wrong.map((changes) => take(t, changes)));
  for (const [at, changes] of wrong.entries())
    t.match(found[at], { why: `its descriptor "${Object.keys(changes)[0]}"` });
});

void t.test('a shared file is replaced as a whole, and read up to a limit', async (t) => {
  const [file, path] = [SharedFile.create(null), join(temporaryDirectory(t), 'state')];
  t.teardown(() => file.close());
  for (const text of ['a long state', 'short']) {
    writeFileSync(path, text);
    file.loadFrom(path);
    file.saveAs(`${path}.saved`);
    t.equal(readFileSync(`${path}.saved`, 'utf8'), text);
  }
  ftruncateSync(file.fd, bounds.qemuFileMaxBytes + 1);
  t.throws(() => file.saveAs(path), { code: 'SYNC_MEMORY' });
});
