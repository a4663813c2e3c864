/** The manual's recipes for a repository, run as they are printed. */
import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';

import { mebibyte } from '../../../src/lib/disks.js';
import { sectorBytes } from '../../../src/lib/file-kinds.js';
import { repositoryRoot } from '../../../src/lib/root.js';
import { temporaryDirectory } from '../../support/directory.js';
import { falcon } from '../../support/live-cluster.js';
import { day, ModelVm, start } from '../../support/repository/model-vm.js';

t.setTimeout(300_000);

/** The shell block of a page that contains `text`. */
function recipe(page: string, text: string): string {
  const manual = readFileSync(join(repositoryRoot, 'docs/operating', page), 'utf8');
  return [...manual.matchAll(/```sh\n([^`]+)```/g)].find(([block]) => block.includes(text))![1]!;
}

/** In `folder`, which also stands for /srv and /backups. */
function run(folder: string, lines: string): void {
  const command = `falcon() { "${process.execPath}" "${repositoryRoot}/dist/src/cli/main.js" "$@"; }`;
  const script = `${command}\n${lines.replaceAll(/ \/(srv|backups)\//g, ` ${folder}/`)}`;
  const restic = { RESTIC_REPOSITORY: join(folder, 'restic'), RESTIC_CACHE_DIR: join(folder, 'cache') };
  const env = { ...process.env, ...restic, RESTIC_PASSWORD: 'test' };
  execFileSync('sh', ['-ec', script], { cwd: folder, env, stdio: ['ignore', 'ignore', 'inherit'] });
}

/** A partition table and ext4, whose /etc/fstab has `text`. */
function diskWith(folder: string, text: string): Buffer {
  const [tree, image] = [join(folder, 'tree'), join(folder, 'ext4')];
  mkdirSync(join(tree, 'etc'), { recursive: true });
  writeFileSync(join(tree, 'etc/fstab'), text);
  rmSync(image, { force: true });
  execFileSync('mkfs.ext4', ['-q', '-d', tree, image, '7M']);
  // As in a point of a running guest.
  execFileSync('debugfs', ['-w', '-R', 'feature needs_recovery', image], { stdio: 'ignore' });
  const table = Buffer.alloc(mebibyte);
  const mbr = { type: 450, firstSector: 454, sectors: 458, signature: 510 };
  table.writeUInt8(0x83, mbr.type);
  table.writeUInt32LE(mebibyte / sectorBytes, mbr.firstSector);
  table.writeUInt32LE((7 * mebibyte) / sectorBytes, mbr.sectors);
  table.writeUInt16LE(0xaa55, mbr.signature);
  return Buffer.concat([table, readFileSync(image)]);
}

const canMount =
  process.getuid?.() === 0 && ['/dev/fuse', '/dev/loop-control'].every((path) => existsSync(path));

void t.test(
  'one file is read from a point',
  { skip: !canMount && 'it needs root, FUSE and loop devices' },
  async (t) => {
    const folder = temporaryDirectory(t);
    const vm = new ModelVm(join(folder, 'shop'), []);
    for (const [index, name] of ['installed', 'before-upgrade', 'upgraded'].entries()) {
      vm.disks[0] = diskWith(folder, name);
      await vm.backUp(start + index * day, { name });
    }
    run(folder, recipe('backup-restore.md', 'nbdfuse'));
    t.equal(readFileSync(join(folder, 'fstab'), 'utf8'), 'before-upgrade');
    t.match(await falcon('points', 'verify', vm.repository), { status: 0 });
  },
);

void t.test('a VM is restored from the copy that restic has made during a pruning', async (t) => {
  const folder = temporaryDirectory(t);
  mkdirSync(join(folder, 'falcon'));
  const vm = new ModelVm(join(folder, 'falcon/shop'), [randomBytes(3 * mebibyte)]);
  for (const index of [0, 1, 2]) {
    randomBytes(100_000).copy(vm.disks[0]!, index * mebibyte);
    await vm.backUp(start + index * day, index === 1 ? { name: 'before-upgrade' } : {});
  }
  const [first, named] = vm.points;
  const merge = `falcon points remove shop ${first!.name} before-upgrade`;
  const copy = recipe('backup-repository.md', 'restic backup').replace('restic backup', `${merge}\n$&`);
  run(folder, `restic init\n${copy}`);
  t.equal(vm.points.length, 1);
  rmSync(vm.repository, { recursive: true });

  run(folder, recipe('backup-repository.md', 'restic restore'));
  const directory = join(folder, 'restored');
  const options = ['--at', 'before-upgrade', '--nodes', '1', '--accelerator', 'tcg'];
  t.match(await falcon('restore', directory, join(folder, 'recovered/shop'), ...options), { status: 0 });
  t.ok(readFileSync(join(directory, 'h1/disks/disk0.raw')).equals(vm.disksOf(named!)[0]!));
});
