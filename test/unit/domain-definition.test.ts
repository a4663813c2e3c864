/** The firmware of the domain that `falcon unprotect` defines, from a definition that another host may have written. */
import { mkdirSync, writeFileSync } from 'node:fs';
import { dirname } from 'node:path';

import t from 'tap';

import { uefiCodeFor } from '../../src/adapters/qemu/qemu-arguments.js';
import { diskPlaces, nodePaths } from '../../src/api/directory/cluster.js';
import { parseConfig } from '../../src/api/config/config.js';
import { definitionOf } from '../../src/operations/libvirt/definition.js';
import { temporaryDirectory } from '../support/directory.js';

const parsed = parseConfig({
  version: 1,
  cluster: 'shop-00000000',
  nodes: [{ name: 'h1', address: '127.0.0.1', port: 7400 }],
  vm: {
    kind: 'qemu',
    firmware: 'uefi',
    memoryMiB: 256,
    mac: '52:54:00:00:00:01',
    address: '10.77.1.10',
    disks: [{ name: 'disk0', sizeMiB: 64 }],
  },
});
const config = { ...parsed, vm: { ...parsed.vm, domain: { devices: [] } } } as unknown as typeof parsed;
const place = { directory: temporaryDirectory(t), config };
const node = config.nodes[0]!;
const variables = nodePaths(place.directory, node.name).uefi;
for (const path of [variables, diskPlaces(place, node)[0]!.path]) {
  mkdirSync(dirname(path), { recursive: true });
  writeFileSync(path, Buffer.alloc(540_672));
}
const code = uefiCodeFor(variables);

function define(os: string, ...images: string[]): ReturnType<typeof definitionOf> {
  const disks = images.map(
    (file, at) =>
      `<disk type='file' device='${at === 0 ? 'disk' : 'cdrom'}'><source file='${file}'/><target dev='sd${'ab'[at]}' bus='sata'/></disk>`,
  );
  const nic = "<interface type='bridge'><mac address='52:54:00:00:00:01'/><model type='virtio'/></interface>";
  const stored = `<domain><name>shop</name><memory unit='MiB'>256</memory><vcpu>1</vcpu><os><type>hvm</type>${os}</os><devices>${disks.join('')}${nic}</devices></domain>`;
  const target = {
    name: 'shop',
    uuid: '',
    bridges: [],
    switches: [],
    images: '/images',
    own: null,
    original: null,
  };
  return definitionOf(place, node, stored, target);
}

const loader = `<loader readonly="yes" type="pflash">${code}</loader>`;

void t.test("the host's firmware is a read-only loader, and never a drive", async (t) => {
  const { xml } = define(loader, '/a', code);
  t.match(xml, loader);
  t.notMatch(xml.replace(loader, ''), code);
});

void t.test('another firmware than the recorded one needs a review', async (t) => {
  t.equal(define(loader, '/a').reshaped, false);
  t.equal(define('', '/a').reshaped, true);
  t.equal(define(loader.replace('type=', 'secure="yes" type='), '/a').reshaped, true);
});
