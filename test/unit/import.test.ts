/** An image becomes the disk of a new cluster. */
import { execFileSync } from 'node:child_process';
import { existsSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';

import { loadConfig } from '../../src/api/cluster.js';
import { temporaryDirectory } from '../support/directory.js';
import { falcon } from '../support/live-cluster.js';

const mebibyte = 1024 * 1024;

t.test('a qcow2 image, alone and as the disk of a libvirt domain', async (t) => {
  const place = temporaryDirectory(t);
  const [raw, image] = [join(place, 'raw'), join(place, 'image.qcow2')];
  const content = Buffer.alloc(5 * mebibyte + 4096, 'disk');
  writeFileSync(raw, content);
  execFileSync('qemu-img', ['convert', '-O', 'qcow2', raw, image]);

  const plain = join(place, 'plain');
  t.match(await falcon('import', plain, image, '--memory', '512', '--address', '192.0.2.7/25'), {
    status: 0,
  });
  t.match(loadConfig(plain).vm, {
    ...{ firmware: 'bios', memoryMiB: 512, address: '192.0.2.7', prefix: 25, port: 22, moreAddresses: null },
    disks: [{ name: 'disk0', sizeMiB: 6 }],
    onPoweroff: 'stop',
  });
  const disk = join(plain, 'h1/disks/disk0.raw');
  t.equal(statSync(disk).size, 6 * mebibyte);
  t.ok(readFileSync(disk).subarray(0, content.length).equals(content));
  t.notOk(existsSync(join(plain, 'h2/disks')), 'the others get theirs later');

  const domain = join(place, 'domain.xml');
  writeFileSync(
    domain,
    `<domain><name>a</name><memory unit='MiB'>300</memory><vcpu>2</vcpu><devices>
      <disk device='disk'><source file='${image}'/></disk><sound/></devices></domain>`,
  );
  const taken = await falcon('import', join(place, 'taken'), '--libvirt', domain);
  t.match(taken, { status: 0, out: /not taken over: sound/ });
  t.match(loadConfig(join(place, 'taken')).vm, { memoryMiB: 300, cpus: 2 });
});

t.test('what cannot be taken over leaves nothing', async (t) => {
  const place = temporaryDirectory(t);
  const [base, image, directory] = [join(place, 'base'), join(place, 'image'), join(place, 'c')];
  execFileSync('qemu-img', ['create', '-q', '-f', 'qcow2', base, '1M']);
  execFileSync('qemu-img', ['create', '-q', '-f', 'qcow2', '-b', base, '-F', 'qcow2', image]);
  t.match(await falcon('import', directory, image), { status: 1, err: /IMAGE_UNUSABLE: .*rests on/ });
  const [data, apart] = [join(place, 'data'), join(place, 'apart')];
  execFileSync('qemu-img', ['create', '-q', '-f', 'qcow2', '-o', `data_file=${data}`, apart, '1M']);
  t.match(await falcon('import', directory, apart), { status: 1, err: /contents in another file/ });
  t.match(await falcon('import', directory, join(place, 'none')), { status: 1, err: /IMAGE_UNUSABLE/ });
  t.match(await falcon('import', directory), { status: 2, err: /either IMAGE or --libvirt/ });
  t.notOk(existsSync(directory));
});
