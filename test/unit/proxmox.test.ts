/** The configuration of a Proxmox VE VM, and the state of its TPM. */
import t from 'tap';

import { Differences } from '../../src/import/differences.js';
import { ProxmoxConfig } from '../../src/import/proxmox-config.js';
import { readProxmox } from '../../src/import/proxmox.js';
import type { FindVolume, ProxmoxVm } from '../../src/import/proxmox.js';
import { deviceObjections } from '../../src/lib/domain.js';
import { swtpmFileOf, tpmDiskOf } from '../../src/lib/tpm-state.js';

const least = 'virtio0: local:a\nnet0: virtio=BC:24:11:00:00:01,bridge=vmbr0,tag=20\n';
const find: FindVolume = (_key, path) =>
  path.startsWith('local:') ? { path, label: path, format: 'raw', companions: [] } : null;

function read(text: string): ProxmoxVm & { readonly notes: string[] } {
  const differences = new Differences();
  return {
    ...readProxmox(new ProxmoxConfig(text, '100.conf'), find, differences),
    notes: differences.lines(),
  };
}

void t.test('devices keep their addresses, and the rest is listed', async (t) => {
  const { source, machine, ports, notes } = read(
    `# a note\r\n${least}net7: model=e1000,macaddr=BC:24:11:00:00:02,bridge=vmbr1,firewall=1\r
    memory: current=2048\nsockets: 2\ncores: 3\ncpu: Haswell\nscsihw: virtio-scsi-single\nboot: order=scsi2;net0
    scsi2: local:b,size=1G,iops=5\nsata1: local:c,serial=a%20b\nide3: none,media=cdrom\nvirtio6: file=local:d
    cipassword: secret\nhostpci0: 01:00\nunused0: local:e\n\n[before]\nmemory: 1\nvmstate: local:f`,
  );
  t.match(source, { memoryMiB: 2048, cpus: 6, cpuModel: 'Haswell', firmware: 'bios', disks: { length: 4 } });
  t.same(ports, ['vmbr0:20', 'vmbr1']);
  t.has(Object.fromEntries(machine.devices.map((device) => [device['id'], device])), {
    net0: { bus: 'pci.0', addr: '0x12', mac: 'bc:24:11:00:00:01', bootindex: 200 },
    net7: { driver: 'e1000', bus: 'pci.1', addr: '0x2' },
    virtio0: { bus: 'pci.0', addr: '0xa' },
    virtio6: { bus: 'pci.2', addr: '0x1' },
    virtioscsi2: { bus: 'pci.3', addr: '0x3' },
    scsi2: { bus: 'virtioscsi2.0', lun: 2, device_id: 'drive-scsi2', drive: 'disk0', bootindex: 100 },
    sata1: { bus: 'ahci0.1', serial: 'a b' },
    ide3: { driver: 'ide-cd', bus: 'ide.1', unit: 1 },
  });
  t.same(machine.devices.flatMap(deviceObjections), []);
  const dropped = ['firewall=1 of net7', 'iops=5 of scsi2', 'hostpci0', 'unused0', 'the snapshot before'];
  t.same(
    notes,
    dropped.map((what) => `dropped: ${what}`),
  );
});

void t.test('no disk, variable or key is left behind', async (t) => {
  const cases = [
    ['scsi1: ceph:a', /--disk-file scsi1=FILE/],
    ['bios: ovmf\nefidisk0: ceph:a', /--disk-file efidisk0=FILE/],
    ['tpmstate0: ceph:a,version=v2.0', /--disk-file tpmstate0=FILE/],
    ['tpmstate0: local:a', /TPM 1.2/],
    ['vmstate: local:a', /hibernated/],
    ['rootfs: local:a', /container/],
    ['cores: many', /whole number/],
    ['sata6: local:a', /no sata6/],
    ['<domain/>', /line 3/],
  ] as const;
  for (const [line, message] of cases)
    t.throws(() => read(least + line), { code: 'IMAGE_UNUSABLE', message }, line);
});

void t.test("a TPM's state survives one damaged slot, and no other file passes for one", async (t) => {
  const file = Buffer.from('0201000a0000' + '00000013' + '000100000003abcdef', 'hex');
  const disk = tpmDiskOf(file, 'state');
  t.same(swtpmFileOf(disk.fill(7, 30, 31), 'disk'), file);
  t.throws(() => swtpmFileOf(disk.fill(7, disk.length / 2 + 30), 'disk'), /holds no TPM state/);
  for (const other of [Buffer.alloc(0), Buffer.alloc(4096), file.subarray(0, -1)])
    t.throws(() => tpmDiskOf(other, 'state'), /holds no TPM state/);
  t.throws(() => tpmDiskOf(file.fill(1, 5, 6), 'state'), /encrypted/);
});
