/** What is taken over from a libvirt domain. */
import t from 'tap';

import { parseDomain } from '../../src/operations/libvirt.js';
import { codeOf } from '../support/error-code.js';

const domain = `<?xml version="1.0"?>
<domain type='kvm' id='3'>
  <name>shop-db</name>
  <uuid>5b0c5d2e-0000-4000-8000-000000000001</uuid>
  <memory unit='KiB'>2097152</memory>
  <vcpu placement='static'>2</vcpu>
  <os><type arch='x86_64' machine='pc-q35-7.2'>hvm</type><boot dev='hd'/></os>
  <devices>
    <emulator>/usr/bin/qemu-system-x86_64</emulator>
    <disk type='file' device='disk'>
      <driver name='qemu' type='qcow2'/>
      <source file='/var/lib/libvirt/images/shop-db.qcow2' index='2'/>
      <target dev='vda' bus='virtio'/>
    </disk>
    <disk type='block' device='disk'>
      <source dev='/dev/vg0/data'/>
      <target dev='vdb' bus='virtio'/>
    </disk>
    <disk type='file' device='cdrom'><target dev='sda' bus='sata'/><readonly/></disk>
    <interface type='bridge'><mac address='52:54:00:AB:CD:EF'/><model type='virtio'/></interface>
    <interface type='network'><mac address='52:54:00:12:34:56'/><mtu size='9000'/></interface>
    <interface type='user'/>
    <graphics type='vnc' port='5900'/>
    <video><model type='virtio'/></video>
    <hostdev mode='subsystem' type='pci'/>
    <hostdev mode='subsystem' type='pci'/>
  </devices>
</domain>`;

t.test('a domain', (t) => {
  t.same(parseDomain(domain), {
    name: 'shop-db',
    memoryMiB: 2048,
    cpus: 2,
    cpuModel: null,
    uefi: false,
    macs: ['52:54:00:ab:cd:ef', '52:54:00:12:34:56'],
    mtu: 9000,
    images: ['/var/lib/libvirt/images/shop-db.qcow2', '/dev/vg0/data'],
    left: ['cdrom sda', 'network card without a MAC address', 'graphics', 'video', '2 times hostdev'],
  });
  const uefi = domain.replace('<os>', "<os firmware='efi'>").replace("unit='KiB'>2097152", '>1048576');
  t.match(parseDomain(uefi), { memoryMiB: 1024, uefi: true });
  t.end();
});

t.test('its CPU is kept, and what is dropped is named', (t) => {
  const parsed = (cpu: string): unknown[] => {
    const { cpuModel, left } = parseDomain(domain.replace('<devices>', `${cpu}<devices>`));
    return [cpuModel, ...left.filter((what) => what.startsWith('CPU')).map((what) => what.split(' (')[0])];
  };
  const features = (policy: string, ...names: string[]): string =>
    names.map((name) => `<feature policy='${policy}' name='${name}'/>`).join('');
  const model = "<model fallback='forbid'>Skylake-Server</model>";
  t.same(parsed(`<cpu>${model}${features('require', 'md-clear')}</cpu>`), ['Skylake-Server,+md-clear']);
  const many =
    features('require', 'vmx', 'vmx-ept', 'invtsc', 'tsc_adjust') + features('disable', 'hle', 'ospke');
  t.same(parsed(`<cpu mode='custom'>${model}<topology cores='2'/>${many}</cpu>`), [
    'Skylake-Server,+tsc_adjust,-hle',
    'CPU topology',
    'CPU feature vmx',
    'CPU feature invtsc',
  ]);
  t.same(parsed("<cpu mode='host-passthrough'/>"), [null, 'CPU mode host-passthrough']);
  t.same(parsed('<cpu><model>EPYC,enforce=off</model></cpu>'), [null, 'CPU model EPYC,enforce=off']);
  t.end();
});

t.test('what is none', (t) => {
  for (const wrong of ['', '<domain>', '<network/>', '<domain/>', domain.replace(/<source [^>]*>/g, '')])
    t.equal(
      codeOf(() => parseDomain(wrong)),
      'IMAGE_UNUSABLE',
    );
  t.end();
});
