/** The configuration of a Proxmox VE VM, and the state of its TPM. */
import { hash } from 'node:crypto';
import t from 'tap';

import { Differences } from '../../src/import/differences.js';
import { readShowcmd } from '../../src/import/proxmox-command-line.js';
import { ProxmoxConfig } from '../../src/import/proxmox-config.js';
import { type FindVolume, type ProxmoxVm, readProxmox, type Surroundings } from '../../src/import/proxmox.js';
import { deviceObjections } from '../../src/lib/domain.js';
import { swtpmFileOf, tpmDiskOf } from '../../src/lib/tpm-state.js';

const least = 'virtio0: local:a\nnet0: virtio=BC:24:11:00:00:01,bridge=vmbr0,tag=20\n';
const find: FindVolume = (_key, path) =>
  path.startsWith('local:') ? { path, label: path, format: 'raw', companions: [] } : null;

function read(text: string, surroundings: Surroundings = {}): ProxmoxVm & { readonly notes: string[] } {
  const differences = new Differences();
  return {
    ...readProxmox(new ProxmoxConfig(text, '100.conf'), find, differences, surroundings),
    notes: differences.lines(),
  };
}

void t.test('a SCSI disk with a serial keeps the identifier that its machine version gives it', async (t) => {
  const identify = (more: string): unknown[] => {
    const { machine, notes } = read(`${least}scsihw: virtio-scsi-pci\nscsi0: local:b,serial=DATA01\n${more}`);
    return [machine.devices.find(({ id }) => id === 'scsi0')!['device_id'], notes.join().includes('by-id')];
  };
  t.same(identify('machine: pc-q35-10.0+pve1'), ['drive-scsi0', false]);
  t.same(identify('machine: pc-q35-9.2'), [undefined, false]);
  t.same(identify('ostype: win11\nmeta: creation-qemu=8.1.2'), [undefined, false]);
  t.same(identify('machine: q35'), ['drive-scsi0', true]);
});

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
  const dropped = [
    "Proxmox VE's firewall for net7, whose rules cannot be read",
    'iops=5 of scsi2',
    'hostpci0',
    'unused0',
    'the snapshot before',
  ];
  t.same(
    notes.filter((note) => !note.startsWith('assumed: ')),
    dropped.map((what) => `dropped: ${what}`),
  );
});

void t.test('from a file alone, what Proxmox VE derives is assumed and named', async (t) => {
  const linux = read(`${least}machine: q35\nostype: l26`);
  t.equal(linux.machine.globals['ICH9-LPC.acpi-pci-hotplug-with-bridge-support'], 'off');
  t.match(linux.notes.join('\n'), /^assumed: bridges have no ACPI hotplug/m);
  const windows = read(`${least}ostype: win10`);
  t.match(windows.machine, {
    machineType: 'pc-i440fx-5.1',
    cpu: { 'hv-relaxed': 'on' },
    machine: { hpet: 'off' },
  });
  t.match(windows.notes.join('\n'), /^assumed: the Hyper-V enlightenments/m);
  t.equal(read(`${least}machine: pc-q35-9.2+pve1`).machine.machineType, 'pc-q35-9.2');
});

void t.test("a NIC keeps its trunks and its bridge's MTU", async (t) => {
  const bridges = [{ name: 'vmbr1', kind: 'vlan-aware', mtu: 9000, hasUplink: true }] as const;
  const nic = (n: number, more: string): string =>
    `net${n}: virtio=BC:24:11:00:00:1${n},bridge=vmbr1${more}\n`;
  const { ports, machine } = read(least + nic(1, ',tag=5,trunks=10;30-39') + nic(2, ',mtu=1'), { bridges });
  t.same(ports, ['vmbr0:20', 'vmbr1:5:trunk=10+30-39', 'vmbr1:trunk=2-4094']);
  t.match(
    machine.devices.find(({ id }) => id === 'net2'),
    { host_mtu: 9000 },
  );
});

void t.test('qm showcmd decides, and all that is unknown in it is reported', async (t) => {
  const line = readShowcmd(`/usr/bin/kvm \\
    -id 100 -name 'shop,debug-threads=on' -no-shutdown -pidfile /run/100.pid -daemonize \\
    -smp '1,sockets=1,cores=1,maxcpus=1' -nodefaults -cpu kvm64,enforce,+sep,hv_relaxed,hv_spinlocks=0x1fff -m 512 \\
    -global 'PIIX4_PM.disable_s3=1' -global 'gadget.shiny=1' -device 'gadget,id=g0' -frobnicate \\
    -device 'VGA,id=vga,bus=pci.0,addr=0x2' -drive 'file=/a,if=none,id=drive-virtio0' \\
    -device 'virtio-blk-pci,drive=drive-virtio0,id=virtio0,bus=pci.0,addr=0xa,bootindex=100' \\
    -netdev 'type=tap,id=net0,ifname=tap100i0' \\
    -device 'virtio-net-pci,mac=BC:24:11:00:00:01,netdev=net0,bus=pci.0,addr=0x12,id=net0,rx_queue_size=1024,host_mtu=9000' \\
    -machine 'smm=off,type=pc-i440fx-8.1+pve0'`);
  const { machine, notes } = read(least, { line });
  t.match(machine, {
    machineType: 'pc-i440fx-8.1',
    machine: { smm: 'off' },
    cpu: { 'hv-relaxed': 'on' },
    globals: { 'PIIX4_PM.disable_s3': '1' },
  });
  t.has(Object.fromEntries(machine.devices.map((device) => [device['id'], device])), {
    net0: { rx_queue_size: 1024, host_mtu: 9000, mac: 'bc:24:11:00:00:01' },
    virtio0: { addr: '0xa', drive: 'disk0', bootindex: 100 },
  });
  t.same(machine.devices.flatMap(deviceObjections), []);
  t.match(
    notes.filter((note) => note.startsWith('dropped')),
    {
      length: 3,
      0: /^dropped: gadget.shiny/,
      1: /^dropped: .*g0/,
      2: /^dropped: .*frobnicate/,
    },
  );
  t.throws(() => readShowcmd('no such VM'), { code: 'IMAGE_UNUSABLE' });
});

void t.test('no disk, variable or key is left behind', async (t) => {
  const cases = [
    ['scsi1: ceph:a', /--disk-file scsi1=FILE/],
    ['bios: ovmf\nefidisk0: ceph:a', /--disk-file efidisk0=FILE/],
    ['tpmstate0: ceph:a,version=v2.0', /--disk-file tpmstate0=FILE/],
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
  t.equal(
    hash('sha256', disk),
    'b632698f7418b2cf360ada86f8a067d89afbf26d05d5ad45bba582506fb3561c',
    'as 0.3.0 stores it',
  );
  t.same(swtpmFileOf(disk.fill(7, 30, 31), 'disk'), file);
  t.throws(() => swtpmFileOf(disk.fill(7, disk.length / 2 + 30), 'disk'), /holds no TPM state/);
  for (const other of [Buffer.alloc(0), Buffer.alloc(4096), file.subarray(0, -1)])
    t.throws(() => tpmDiskOf(other, 'state'), /holds no TPM state/);
  t.throws(() => tpmDiskOf(file.fill(1, 5, 6), 'state'), /encrypted/);
});
