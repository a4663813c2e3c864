/** What a host finds of the VM's disks when its daemon starts. */
import {
  closeSync,
  existsSync,
  openSync,
  renameSync,
  rmSync,
  statSync,
  truncateSync,
  writeFileSync,
  writeSync,
} from 'node:fs';
import { join } from 'node:path';
import t from 'tap';

import { DiskNoteFile } from '../../src/adapters/disks/disk-files.js';
import { whyNotCreated } from '../../src/adapters/disks/missing-image.js';
import type { DiskPlace } from '../../src/lib/disks.js';
import { temporaryDirectory } from '../support/directory.js';
import { codeOf } from '../support/error-code.js';

const mebibyte = 1024 * 1024;

function place(directory: string, name: string): DiskPlace {
  const file = (kind: string): string => join(directory, 'disks', `${name}.${kind}`);
  return { name, path: file('raw'), beside: file('copy'), bytes: 2 * mebibyte, bus: 'virtio-blk' };
}

t.test('images that are missing are made, and are no copy of anything', async (t) => {
  const directory = temporaryDirectory(t);
  const [system, data] = [place(directory, 'system'), place(directory, 'data')];
  const notes = new DiskNoteFile(directory, [system]);
  t.equal(notes.note.content, 'empty');
  t.equal(statSync(system.path).size, system.bytes);
  await notes.write({
    servedView: 3,
    count: 0,
    servedOp: 0,
    server: 1,
    chosen: false,
    content: 'whole',
    levelAt: 5,
    equalAt: 0,
  });

  const again = new DiskNoteFile(directory, [system, data]);
  t.match(
    again.note,
    { servedView: 3, server: 1, content: 'whole', levelAt: 5, equalAt: 0 },
    'one is new to the VM',
  );
  t.ok(existsSync(data.path));

  rmSync(system.path);
  t.match(
    new DiskNoteFile(directory, [system, data]).note,
    { servedView: 3, content: 'empty' },
    'one is lost',
  );
});

t.test('an image that holds something has been put there', (t) => {
  const directory = temporaryDirectory(t);
  const [system, data] = [place(directory, 'system'), place(directory, 'data')];
  new DiskNoteFile(directory, [system]);
  rmSync(join(directory, 'disks.json'));
  t.equal(new DiskNoteFile(directory, [system]).note.content, 'empty');
  rmSync(join(directory, 'disks.json'));
  writeFileSync(system.path, Buffer.alloc(system.bytes, 1));
  t.equal(new DiskNoteFile(directory, [system, data]).note.content, 'whole');
  t.end();
});

t.test('a disk that has grown in the configuration', async (t) => {
  const directory = temporaryDirectory(t);
  const system = place(directory, 'system');
  await new DiskNoteFile(directory, [system]).write({
    ...{
      servedView: 3,
      count: 0,
      servedOp: 0,
      server: 1,
      chosen: false,
      content: 'whole',
      levelAt: 5,
      equalAt: 0,
    },
  });
  const grown = { ...system, bytes: 4 * mebibyte };
  t.equal(new DiskNoteFile(directory, [grown]).note.content, 'whole');
  t.equal(statSync(system.path).size, grown.bytes);
});

t.test('what does not fit is refused', (t) => {
  const directory = temporaryDirectory(t);
  const system = place(directory, 'system');
  new DiskNoteFile(directory, [system]);
  const shrunk = { ...system, bytes: mebibyte };
  const { size } = statSync(system.path);
  t.equal(new DiskNoteFile(directory, [shrunk]).note.content, 'empty');
  t.equal(statSync(system.path).size, mebibyte, 'room for a growth that did not come about');
  truncateSync(system.path, size);
  const file = openSync(system.path, 'r+');
  writeSync(file, 'x', size - 1);
  closeSync(file);
  t.equal(
    codeOf(() => new DiskNoteFile(directory, [shrunk])),
    'DISK_FAILED',
  );
  writeFileSync(join(directory, 'disks.json'), '{"servedView":-1}');
  t.equal(
    codeOf(() => new DiskNoteFile(directory, [system])),
    'CONFIG_UNREADABLE',
  );
  t.end();
});

t.test('storage that is not mounted is not taken for a new disk', async (t) => {
  const [directory, volume] = [temporaryDirectory(t), temporaryDirectory(t)];
  const disk = { ...place(directory, 'system'), path: join(volume, 'system.raw') };
  const notes = new DiskNoteFile(directory, [disk]);
  await notes.write({ ...notes.note, content: 'whole' });
  renameSync(disk.path, join(volume, 'away'));
  t.throws(() => new DiskNoteFile(directory, [disk]), { code: 'DISK_FAILED', message: /mount its storage/ });
  t.notOk(existsSync(disk.path));
  renameSync(join(volume, 'away'), disk.path);
  t.equal(new DiskNoteFile(directory, [disk]).note.content, 'whole', 'mounted again');
  writeFileSync(disk.path, '');
  t.equal(new DiskNoteFile(directory, [disk]).note.content, 'empty', 'the operator has given it up');
  t.equal(statSync(disk.path).size, disk.bytes);
});

t.test('where not even a new image is created', (t) => {
  const directory = temporaryDirectory(t);
  const tables = { configured: join(directory, 'fstab'), mounted: join(directory, 'mounts') };
  writeFileSync(tables.configured, 'a / ext4\n#b /vol/old ext4\nc\t/vol/my\\040vms/ xfs\nd /vol/here xfs\n');
  writeFileSync(tables.mounted, 'd /vol/here xfs rw 0 0\n');
  const why = (path: string): string | null =>
    whyNotCreated({ ...place(directory, 'a'), path }, false, tables);
  t.equal(why('/vol/my vms/a.raw'), '/vol/my vms is not mounted');
  t.equal(why('/dev/inactive-group/a'), 'attach the device');
  t.match(why('/var/lib/falcon-shared/a.raw'), /mount its storage/);
  for (const path of ['/vol/here/a.raw', '/vol/old/a.raw', '/vol/my vms2/a.raw'])
    t.equal(why(path), null, path);
  t.end();
});

t.test(
  'a qcow2 image is refused and stays as it is, but a guest may write its header to a disk',
  async (t) => {
    const directory = temporaryDirectory(t);
    const disk = { ...place(directory, 'system'), path: join(directory, 'own') };
    const image = Buffer.alloc(192 * 1024);
    image.write('QFI\xfb\0\0\0\x03', 'latin1');
    const start = (bytes = disk.bytes): string =>
      codeOf(() => new DiskNoteFile(directory, [{ ...disk, bytes }]));
    writeFileSync(disk.path, image);
    t.equal(start(), 'DISK_FAILED');
    t.equal(statSync(disk.path).size, image.length);

    truncateSync(disk.path, disk.bytes);
    t.equal(start(), 'OK');
    t.equal(start(3 * mebibyte), 'OK', 'the disk has grown meanwhile');
    writeFileSync(disk.path, image);
    t.equal(start(3 * mebibyte), 'DISK_FAILED', 'an image has taken its place');
  },
);
