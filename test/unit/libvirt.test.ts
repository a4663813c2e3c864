/** A libvirt domain is read as libvirt reads it, and what is not read is listed. */
import t from 'tap';

import { Differences } from '../../src/import/differences.js';
import { readDomain } from '../../src/import/libvirt.js';
import type { SourceVm } from '../../src/import/source-vm.js';
import { parseXml } from '../../src/import/xml.js';
import { codeOf } from '../support/error-code.js';

function read(xml: string, files: Record<string, string> = {}): SourceVm & { readonly notes: string[] } {
  const differences = new Differences();
  const vm = readDomain(parseXml(xml, 'domain.xml'), new Map(Object.entries(files)), differences);
  return { ...vm, notes: differences.lines() };
}

const disk = (target: string, inner = '', bus = ''): string =>
  `<disk><source file='/images/${target}'/><target dev='${target}' ${bus}/>${inner}</disk>`;

function domain({ top = '', devices = disk('vda'), memory = '<memory>65536</memory>' }): string {
  return `<domain type='kvm'><name>mail</name>${memory}${top}<devices>${devices}</devices></domain>`;
}

const server = `<?xml version="1.0"?>
<domain type='kvm' id='3' xmlns:qemu='http://libvirt.org/schemas/domain/qemu/1.0'>
  <name>ledger</name>
  <uuid>5B0C5D2E00004000-8000-000000000001</uuid>
  <metadata><owner team='books'/></metadata>
  <memory unit='GiB'>2</memory>
  <currentMemory unit='GiB'>2</currentMemory>
  <vcpu placement='static' cpuset='4-7'>2</vcpu>
  <os firmware='efi'>
    <type arch='x86_64' machine='pc-q35-8.2'>hvm</type>
    <firmware><feature enabled='yes' name='secure-boot'/></firmware>
    <nvram>/nvram/ledger.fd</nvram>
  </os>
  <features><acpi/><apic/><hyperv><relaxed state='on'/></hyperv><vmport state='off'/></features>
  <clock offset='localtime'><timer name='rtc' tickpolicy='catchup'/><timer name='hypervclock' present='yes'/></clock>
  <on_poweroff>destroy</on_poweroff>
  <devices>
    <emulator>/usr/bin/qemu-system-x86_64</emulator>
    <disk type='file' device='disk'>
      <driver name='qemu' type='qcow2' cache='none'/>
      <source file='/images/R&amp;D/&#228;.qcow2' index='2'/>
      <backingStore type='file'><format type='raw'/><source file='/images/base'/><backingStore/></backingStore>
      <target dev='sda' bus='sata'/>
      <serial>LEDGER-1</serial>
      <iotune><read_iops_sec>100</read_iops_sec></iotune>
    </disk>
    <disk type='block' device='disk'><source dev='/dev/vg0/data'/><target dev='vda' bus='virtio'/></disk>
    <disk type='file' device='cdrom'><target dev='sdb' bus='sata'/><readonly/></disk>
    <controller type='usb' model='qemu-xhci'/>
    <controller type='pci' index='0' model='pcie-root'/>
    <interface type='bridge'>
      <mac address='52:54:00:AB:CD:EF'/><source bridge='br0'/><model type='e1000e'/>
      <vlan><tag id='7'/></vlan>
      <address type='pci' domain='0x0000' bus='0x02' slot='0x00' function='0x0'/>
    </interface>
    <interface type='user'><mtu size='9000'/></interface>
    <serial type='pty'><target port='0'/></serial>
    <serial type='tcp'><target port='1'/></serial>
    <console type='pty'><target type='serial' port='0'/></console>
    <channel type='unix'><target type='virtio' name='org.qemu.guest_agent.0'/></channel>
    <graphics type='vnc' port='5900' passwd='hunter2'/>
    <video><model type='qxl'/></video>
    <hostdev mode='subsystem' type='pci'/>
    <hostdev mode='subsystem' type='pci'/>
    <rng model='virtio'/>
    <gadget-of-the-future/>
  </devices>
  <qemu:commandline><qemu:arg value='-s'/></qemu:commandline>
</domain>`;

t.test('a server', async (t) => {
  const vm = read(server);
  t.match(vm, {
    ...{ memoryMiB: 2048, cpus: 2, machine: 'pc-q35-8.2', firmware: 'uefi', rtc: 'localtime' },
    ...{ uuid: '5b0c5d2e-0000-4000-8000-000000000001', mtu: 9000, guestAgent: true, bootOrder: ['sda'] },
    secureBoot: true,
    uefiVariables: { path: '/nvram/ledger.fd', format: 'raw' },
    disks: [
      {
        ...{ name: 'sda', bus: 'sata', serial: 'LEDGER-1' },
        file: { path: '/images/R&D/ä.qcow2', format: 'qcow2', companions: ['/images/base'] },
      },
      { name: 'vda', bus: 'virtio-blk', file: { path: '/dev/vg0/data' } },
    ],
  });
  t.same(vm.cdroms, [{ name: 'sdb', bus: 'sata', path: null }]);
  t.same(vm.nics, [
    { mac: '52:54:00:ab:cd:ef', model: 'e1000e', pci: { bus: 2, slot: 0, function: 0 } },
    { mac: null, model: 'rtl8139', pci: null },
  ]);
  t.same(vm.notes, [
    'changed: the qxl display adapter becomes VGA',
    'changed: the vnc display is reached with falcon console --vnc',
    "changed: NIC 1 was on bridge br0; it joins the VM's network (--bridge)",
    "changed: NIC 2 was a user interface; it joins the VM's network (--bridge)",
    'changed: all NICs get the largest MTU, 9000',
    'dropped: the usb controller',
    "dropped: cpuset='4-7' in <vcpu>",
    'dropped: <hyperv>',
    "dropped: <timer name='hypervclock' present='yes'>",
    'dropped: <iotune> of disk sda',
    'dropped: <vlan> of NIC 1',
    "dropped: <serial type='tcp'>",
    "dropped: <hostdev mode='subsystem' type='pci'> (2 times)",
    'dropped: <gadget-of-the-future>',
    'dropped: <qemu:commandline>',
  ]);
  t.same(read(domain({})).notes, [], 'a domain that fits has no differences');
});

t.test('memory and vCPUs', async (t) => {
  const sizes = { mib: 128, M: 128, MB: 123, k: 1, GiB: 131072, bytes: 1 };
  for (const [unit, memoryMiB] of Object.entries(sizes))
    t.equal(read(domain({ memory: `<memory unit='${unit}'>128</memory>` })).memoryMiB, memoryMiB, unit);
  const numa = "<cpu><numa><cell memory='1' unit='G'/><cell memory='524288'/></numa></cpu>";
  t.match(read(domain({ memory: numa })), { memoryMiB: 1536, notes: ['dropped: <numa>'] });
  t.match(read(domain({ top: '<currentMemory>32768</currentMemory>' })), {
    memoryMiB: 64,
    notes: [/32 MiB/],
  });
  t.match(read(domain({ top: "<vcpu current='2'>16</vcpu>" })), { cpus: 2, notes: [/hotplug/] });
});

t.test('the CPU model is kept, and what is dropped is named', async (t) => {
  const parsed = (top: string): unknown[] => {
    const { cpuModel, notes } = read(domain({ top }));
    return [cpuModel, ...notes.map((note) => note.split(/ \(| becomes/)[0])];
  };
  const features = (policy: string, ...names: string[]): string =>
    names.map((name) => `<feature policy='${policy}' name='${name}'/>`).join('');
  const model = "<model fallback='forbid'>Skylake-Server</model>";
  t.same(parsed(`<cpu>${model}${features('require', 'md-clear')}</cpu>`), ['Skylake-Server,+md-clear']);
  const many =
    features('require', 'vmx', 'vmx-ept', 'invtsc', 'tsc_adjust') + features('disable', 'hle', 'ospke');
  t.same(parsed(`<cpu mode='custom'>${model}<topology cores='2'/>${many}</cpu>`), [
    'Skylake-Server,+tsc_adjust,-hle',
    'dropped: CPU feature vmx',
    'dropped: CPU feature invtsc',
    "dropped: <topology cores='2'>",
  ]);
  t.same(parsed("<cpu mode='host-passthrough'/>"), [null, 'changed: CPU mode host-passthrough']);
  t.same(parsed('<cpu><model>EPYC,enforce=off</model></cpu>'), [null, 'changed: CPU model EPYC,enforce=off']);
});

t.test('a <loader> means UEFI only if it is one', async (t) => {
  const firmware = (loader: string): unknown => read(domain({ top: `<os>${loader}</os>` })).firmware;
  t.equal(firmware("<loader type='rom'>/usr/share/seabios/bios-256k.bin</loader>"), 'bios');
  t.equal(firmware("<loader type='pflash'>/firmware/code.fd</loader>"), 'uefi');
  t.equal(firmware('<loader>/usr/share/ovmf/OVMF.fd</loader>'), 'uefi');
  t.same(read(domain({ top: '<os><kernel>/k</kernel><cmdline>ro\n quiet</cmdline></os>' })).directKernel, {
    ...{ kernel: '/k', initrd: null, append: 'ro quiet' },
  });
});

t.test('disks are ordered and booted as libvirt does it', async (t) => {
  const unsorted = read(domain({ devices: disk('vdaa') + disk('hda') + disk('vdb') }));
  t.same(
    unsorted.disks.map(({ name, bus }) => `${name} ${bus}`),
    ['vdb virtio-blk', 'vdaa virtio-blk', 'hda ide'],
  );
  t.same(unsorted.bootOrder, ['vdb']);
  const numbered = disk('vda') + disk('vdb', "<boot order='10'/>") + disk('vdc', "<boot order='9'/>");
  t.same(read(domain({ devices: numbered })).bootOrder, ['vdc', 'vdb']);
  const cdrom = "<disk device='cdrom'><source file='/a.iso'/><target dev='hdc'/></disk>";
  const top = "<os><boot dev='network'/><boot dev='cdrom'/><boot dev='hd'/></os>";
  const installer = read(domain({ top, devices: disk('vda') + cdrom }));
  t.same([installer.bootOrder, installer.notes], [['hdc', 'vda'], ['dropped: booting from network']]);

  const scsi = (index: number): string =>
    disk(`sd${'ab'[index]}`, `<address type='drive' controller='${index}'/>`);
  const controllers = "<controller type='scsi' index='1' model='virtio-scsi'/>";
  const buses = read(domain({ devices: scsi(0) + scsi(1) + controllers })).disks.map(({ bus }) => bus);
  t.same(buses, ['lsilogic SCSI', 'virtio-scsi']);
});

t.test('a disk that cannot be read is listed, and the boot disk is refused', async (t) => {
  const unreadable = {
    'volume pool.qcow2':
      "<disk type='volume'><source pool='p' volume='pool.qcow2'/><target dev='vdb'/></disk>",
    'type network': "<disk type='network'><source protocol='rbd' name='a/b'/><target dev='vdb'/></disk>",
    slice: "<disk><source file='/a'><slices><slice offset='1'/></slices></source><target dev='vdb'/></disk>",
    encrypted: "<disk><source file='/a'/><target dev='vdb'/><encryption format='luks'/></disk>",
  };
  for (const [reason, element] of Object.entries(unreadable)) {
    const { disks, notes } = read(domain({ devices: disk('vda') + element }));
    t.equal(disks.length, 1);
    t.match(notes, [new RegExp(`^dropped: disk vdb and its data, as it .*${reason}`)]);
    const booting = domain({ devices: element + disk('vdc') });
    t.throws(() => read(booting), new RegExp(`boot disk vdb .*${reason}.*--disk-file vdb=FILE`));
    t.equal(read(booting, { vdb: '/copy' }).disks[0]?.file.path, '/copy');
  }
  t.equal(
    codeOf(() => read(domain({}), { sdz: '/copy' })),
    'USAGE',
  );
});

t.test('what is refused, and why', async (t) => {
  const cases: readonly (readonly [xml: string, reason: RegExp])[] = [
    ['', /not XML/],
    ['<domain>', /not valid XML/],
    ['<network/>', /describes a <network>/],
    ['<domain/>', /no disk/],
    [domain({ memory: '' }), /no <memory>/],
    [domain({ memory: "<memory unit='pages'>1</memory>" }), /unknown unit/],
    [domain({ top: '<vcpu>many</vcpu>' }), /whole number/],
    [domain({ top: "<os><type arch='aarch64'>hvm</type></os>" }), /aarch64/],
    [domain({ devices: `<emulator>/bin/qemu-system-s390x</emulator>${disk('vda')}` }), /s390x/],
    [domain({ top: '<os><type>xen</type></os>' }), /OS type is xen/],
    [domain({ devices: disk('vda') + disk('vda') }), /two drives named vda/],
    [`<!DOCTYPE domain [<!ENTITY a "b">]>${domain({})}`, /entities/],
    [domain({ top: '<a>'.repeat(50_000) + '</a>'.repeat(50_000) }), /nested/],
    [domain({ top: `<a b='>'${' '.repeat(500_000)}/>` }), /tag of more than/],
  ];
  for (const [xml, reason] of cases) t.throws(() => read(xml), { code: 'IMAGE_UNUSABLE', message: reason });
});
