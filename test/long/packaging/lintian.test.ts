/** The Debian package has no lintian error without a stated reason, and credits what it ships. */
import { join } from 'node:path';
import t from 'tap';

import { repositoryRoot } from '../../../src/lib/root.js';
import { runLong } from '../../support/live-cluster.js';

const stepMs = 900_000;
t.setTimeout(4 * stepMs);

async function outputOf(program: string, ...args: string[]) {
  const { status, out, err } = await runLong(program, args, {}, stepMs);
  if (status !== 0) throw new Error(`${program}: ${out}${err}`);
  return out.trim();
}

await outputOf(join(repositoryRoot, 'cluster/setup'), 'cluster/package/check-packages');
const deb = await outputOf(join(repositoryRoot, 'cluster/package/build'));

void t.test('lintian reports no error', async (t) => {
  t.notMatch(await outputOf('lintian', '--allow-root', '--fail-on', 'error', deb), /^E: /m);
});

void t.test('the copyright file has the notice of every part', async (t) => {
  const extract = 'dpkg-deb --fsys-tarfile "$1" | tar --extract --to-stdout ./usr/share/doc/falcon/copyright';
  const copyright = await outputOf('sh', '-c', extract, 'sh', deb);
  const parts =
    'qemu-system-x86 seabios ipxe-qemu linux-image busybox-static redis-server libc6 Node.js pino zod';
  for (const part of parts.split(' ')) t.match(copyright, `\n======== ${part}`);
});

void t.test("QEMU's source is beside it", async (t) => {
  const files = await outputOf(
    'tar',
    '--list',
    '--file',
    await outputOf(join(repositoryRoot, 'cluster/package/source'), deb),
  );
  for (const file of [
    /qemu_.*\.orig\.tar/,
    /qemu_.*\.debian\.tar/,
    /native\/qemu\/patches\/0001/,
    /cluster\/qemu\/build/,
  ])
    t.match(files, file);
});
