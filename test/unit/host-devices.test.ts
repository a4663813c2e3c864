/** Which devices lie under a replica's volumes and interfaces, in a model of sysfs. */
import { execFileSync } from 'node:child_process';
import { mkdirSync, symlinkSync, writeFileSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';
import t from 'tap';

import { deviceNames, type UsedDevices, volumesOf } from '../../src/adapters/host/host-devices.js';
import { temporaryDirectory } from '../support/directory.js';

const sysfs = temporaryDirectory(t);

function link(from: string, to: string): void {
  for (const directory of [dirname(from), to]) mkdirSync(join(sysfs, directory), { recursive: true });
  symlinkSync(join(sysfs, to), join(sysfs, from));
}

function disk(path: string, removable = 0): string {
  link(`block/${basename(path)}`, path);
  link(`${path}/device`, dirname(path));
  writeFileSync(join(sysfs, path, 'removable'), `${removable}\n`);
  return path;
}

const [pci, virtual] = ['devices/pci0000:00', 'devices/virtual'];
const sda = disk(`${pci}/0000:00:17.0/ata1/block/sda`);
disk(`${pci}/0000:00:17.0/ata2/block/sdb`);
disk(`${pci}/0000:00:14.0/usb1/block/sr0`, 1);
link('block/nbd0', `${virtual}/block/nbd0`);
link('dev/block/253:0', `${virtual}/block/dm-0`);
link(`${virtual}/block/dm-0/slaves/md0p1`, `${virtual}/block/md0/md0p1`);
writeFileSync(join(sysfs, virtual, 'block/md0/md0p1/partition'), '1\n');
link(`${virtual}/block/md0/slaves/sda`, sda);
link('dev/block/259:0', disk(`${virtual}/nvme-subsystem/nvme-subsys0/nvme0n1`));
link(`${virtual}/nvme-subsystem/nvme-subsys0/nvme1`, `${pci}/0000:00:02.0/0000:02:00.0/nvme/nvme1`);
link('class/net/tap0', `${virtual}/net/tap0`);
link(`${virtual}/net/tap0/master`, `${virtual}/net/br0`);
link(`${virtual}/net/br0/lower_tap0`, `${virtual}/net/tap0`);
link(`${virtual}/net/br0/lower_bond0`, `${virtual}/net/bond0`);
link(`${virtual}/net/bond0/lower_eno1`, `${pci}/0000:00:03.0/0000:03:00.0/net/eno1`);
link('class/infiniband/mlx5_0', `${pci}/0000:00:04.0/infiniband/mlx5_0`);

function under(used: Partial<UsedDevices>, kind = /^(0000:|sd|sr|nbd|nvme\d)/): string {
  const names = deviceNames({ volumes: [], interfaces: [], rdma: null, ...used }, sysfs);
  return [...names]
    .filter((name) => kind.test(name))
    .sort()
    .join(' ');
}

t.test('stacked devices lead down to the hardware', (t) => {
  t.equal(under({ volumes: ['253:0'] }), '0000:00:17.0 sda', 'LVM on a partition of a RAID');
  t.equal(under({ volumes: ['259:0'] }), '0000:00:02.0 0000:02:00.0 nvme0n1 nvme1', 'NVMe multipath');
  t.equal(under({ volumes: ['0:45'] }, /^(sd|sr|nbd|nvme\dn)/), 'nvme0n1 sda sdb', 'ZFS: all fixed disks');
  t.equal(under({ interfaces: ['tap0', 'gone0'] }), '0000:00:03.0 0000:03:00.0', 'tap, bridge, bond');
  t.equal(under({ rdma: 'mlx5_0' }), '0000:00:04.0');
  t.end();
});

t.test('the volume of a file', (t) => {
  const expected = execFileSync('stat', ['--format=%Hd:%Ld', process.execPath], { encoding: 'utf8' });
  t.same(volumesOf([process.execPath, '/dev/shm', join(sysfs, 'none')]), [expected.trim()]);
  t.end();
});
