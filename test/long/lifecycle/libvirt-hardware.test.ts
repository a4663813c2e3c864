/** A guest finds the hardware that it had under libvirt on every path, and its drivers work through checkpoints and a failover. */
import { spawn } from 'node:child_process';
import { chmodSync, existsSync, mkdirSync, readdirSync } from 'node:fs';
import { connect } from 'node:net';
import { join } from 'node:path';

import t, { type Test } from 'tap';

import { QmpClient } from '../../../src/adapters/qemu/qmp.js';
import { nodePaths } from '../../../src/api/directory/cluster.js';
import { openCluster } from '../../../src/hosts/open-cluster.js';
import { waitUntil } from '../../../src/lib/time.js';
import { requirePrimary } from '../../../src/operations/replicas.js';
import { HardwareDomain } from '../../support/hardware-domain.js';
import { whyNoNamespaces } from '../../support/network.js';

const timeout = 1_200_000;
const skip = whyNoNamespaces() ?? false;
const patience = { timeoutMs: 60_000, everyMs: 500 };
t.setTimeout(4 * timeout);

const disk = (path: string, dev: string, bus: string, more = ''): string =>
  `<disk type='file'><source file='${path}'/><target dev='${dev}' bus='${bus}'/>${more}</disk>`;
const nic = (model: string, more = ''): string =>
  `<interface type='bridge'><source bridge='br-shop'/><model type='${model}'/>${more}</interface>`;

async function networkDisk(t: Test, rig: HardwareDomain, dev: string): Promise<string> {
  const socket = join(rig.host.images, 'nbd');
  const server = spawn('qemu-nbd', ['--persistent', '-f', 'raw', '--socket', socket, rig.image('remote')]);
  t.teardown(() => void server.kill());
  await waitUntil(() => existsSync(socket), patience);
  chmodSync(socket, 0o666);
  return `<disk type='network'><source protocol='nbd'><host transport='unix' socket='${socket}'/></source><target dev='${dev}'/></disk>`;
}

/** Each loop counts its rounds in /tmp/rounds, and ends at the first wrong result. Each vCPU sends on a queue of its own. */
const load = `mkdir /tmp/rounds; cd /tmp
loop() { : >rounds/$1; ( while eval "$2"; do echo >>rounds/$1; sleep 1; done ) >/dev/null 2>&1 & }
rewrite() { head -c 65536 /dev/urandom >$1 && dd if=$1 of=/dev/$1 bs=16k $2 && dd if=/dev/$1 bs=16k count=4 $3 | cmp - $1; }
for d in $(ls /sys/block | grep '^[sv]d'); do loop $d "rewrite $d oflag=direct iflag=direct"; done
[ ! -e /dev/sr0 ] || loop sr0 'dd if=/dev/sr0 bs=16k count=1 iflag=direct | grep -q medium'
[ ! -e /dev/fb0 ] || { echo 0 >/sys/class/vtconsole/vtcon1/bind; loop fb0 'rewrite fb0'; }
[ ! -e /dev/dsp ] || loop dsp 'head -c 4000 /dev/zero >/dev/dsp'
for cpu in $(seq $(nproc)); do loop ping$cpu "for try in 1 2 3 4 5; do taskset $cpu ping -c 1 -W 5 10.77.1.200 && break; done"; done
for h in $(ls /dev | grep hidraw); do cat /dev/$h >rounds/$h & done`;

/** `loops`: the names of all that must run. */
async function expectProgress(t: Test, rig: HardwareDomain, loops: string, when: string): Promise<void> {
  const { node } = await requirePrimary(openCluster(rig.host.cluster), 'START_FAILED', 'there is no primary');
  const qmp = new QmpClient(connect(nodePaths(rig.host.cluster, node).qmpSocket));
  const rounds = async (): Promise<string[]> =>
    (await rig.shell('cd /tmp/rounds; stat -c "%n %s" *')).split('\n');
  const before = await rounds();
  let [value, moving] = [0, ''];
  await waitUntil(async () => {
    const events = ['abs', 'rel'].map((type) => ({ type, data: { axis: 'x', value: ++value } }));
    await qmp.execute('input-send-event', { events });
    await qmp.execute('send-key', { keys: [{ type: 'qcode', data: 'shift' }] });
    moving = (await rounds()).flatMap((line) => (before.includes(line) ? [] : line.split(' ', 1))).join(' ');
    return moving === loops;
  }, patience);
  qmp.close();
  t.equal(moving, loops, `every driver works ${when}`);
}

/** Returns the inventory under libvirt. */
async function protectUnderLoad(t: Test, rig: HardwareDomain, loops: string): Promise<string[]> {
  const original = await rig.inventory();
  await rig.shell(load);
  // libvirt gives every running domain a security label, which the guest does not see.
  t.notMatch(await rig.protect(), /^(dropped|changed)(?!: <seclabel )/m);
  await expectProgress(t, rig, loops, 'after protect');
  await rig.failOver();
  await expectProgress(t, rig, loops, 'after a failover');
  t.notMatch(
    await rig.shell('dmesg'),
    /I\/O error|exception Emask|lost interrupt|timed out|Unit Hang|USB disconnect|reset .*USB/,
  );
  await rig.reboot();
  t.same(await rig.inventory(), original, 'the inventory after a reboot');
  return original;
}

/** With a second vCPU or a third, a disk on each of `buses`, and a NIC. */
async function growAndHandBack(
  t: Test,
  rig: HardwareDomain,
  before: readonly string[],
  buses: readonly string[],
): Promise<void> {
  const { cluster } = rig.host;
  const devices = (lines: readonly string[]): string[] =>
    lines.filter((line) => /^(drive|NIC|bus\/pci)/.test(line));
  const cpus = String(Number(await rig.shell('nproc')) + 1);
  await rig.falcon('set', cluster, '--memory', '400', '--cpus', cpus);
  for (const bus of buses) await rig.falcon('disk', 'add', cluster, '--size', '8M', '--bus', bus);
  await rig.falcon('nic', 'add', cluster, '--model', 'e1000e');
  await rig.reboot();
  const grown = await rig.inventory();
  const count = (lines: readonly string[], kind: string): number =>
    lines.filter((line) => line.startsWith(kind)).length;
  t.same(
    devices(before).filter((line) => !grown.includes(line)),
    [],
    'new devices move no other',
  );
  t.same(
    ['drive', 'NIC'].map((kind) => count(grown, kind) - count(before, kind)),
    [buses.length, 1],
  );
  t.equal(await rig.shell('nproc'), cpus);
  const bridges = ['--bridge', Array.from({ length: count(grown, 'NIC') }, () => 'br-shop').join()];
  const review = await rig.unprotect(...bridges).catch(String);
  t.match(review, /other hardware than falcon protect recorded/, 'a member could have chosen it');
  await rig.unprotect(...bridges, .../--accept \w+/.exec(review)![0].split(' '));
  t.same(await rig.inventory(), grown, 'it continues under libvirt');
  for (const command of ['destroy', 'start']) await rig.domain.run(command);
  await rig.awaitBoot();
  t.same(devices(await rig.inventory()), devices(grown), 'and boots there with the same devices');
}

void t.test('i440fx with IDE, AHCI, e1000, USB 2, Cirrus, ICH6 and an HPET', { skip, timeout }, async (t) => {
  const rig = await HardwareDomain.prepare(t);
  const companions = [1, 2, 3].map(
    (n) =>
      `<controller type='usb' index='0' model='ich9-uhci${n}'><master startport='${2 * n - 2}'/></controller>`,
  );
  await rig.start(`<os><type machine='pc'>hvm</type>${rig.kernel}<smbios mode='sysinfo'/></os>
    <sysinfo type='smbios'><system><entry name='serial'>Müller &amp; Co, 'A'=1</entry></system>
      <chassis><entry name='asset'>rack 7</entry></chassis><oemStrings><entry>a</entry><entry>b</entry></oemStrings></sysinfo>
    <features><acpi/><apic/><vmcoreinfo state='on'/></features><devices>
    ${disk(rig.image('ide'), 'hda', 'ide', '<wwn>5000c500155a3457</wwn>')}${disk(rig.image('sata'), 'sda', 'sata')}
    <disk type='file' device='cdrom'><source file='${rig.image('medium')}'/><target dev='hdc' bus='ide'/></disk>
    <controller type='pci' index='1' model='pci-bridge'/>${nic('e1000', "<address type='pci' bus='1' slot='4'/>")}
    <controller type='usb' index='0' model='ich9-ehci1'/>${companions.join('')}<input type='tablet' bus='usb'/>
    <video><model type='cirrus'/></video><sound model='ich6'/><panic model='isa'/><serial type='pty'/></devices>`);
  await rig.shell('echo hpet >/sys/devices/system/clocksource/clocksource0/current_clocksource');
  const original = await protectUnderLoad(t, rig, 'dsp fb0 hidraw0 ping1 sda sdb sr0');
  for (const fact of [/hpet/, /vmcoreinfo/, /product_serial:M.*ller & Co, 'A'=1/, /5000c500155a3457/])
    t.match(original.join('\n'), fact);
  await rig.restore();
  t.same(await rig.inventory(), original, 'the inventory after a restore');
  await rig.unprotect('--reboot');
  await rig.awaitBoot();
  t.same(await rig.inventory(), original, 'the inventory after unprotect --reboot');
});

void t.test(
  'q35 with a multiqueue NIC, 4K sectors, and pool and network disks',
  { skip, timeout },
  async (t) => {
    const rig = await HardwareDomain.prepare(t);
    const { images, libvirt } = rig.host;
    rig.image('volume');
    await libvirt.run(['pool-create-as', 'images', 'dir', '--target', images]);
    await rig.start(`<vcpu>2</vcpu><os><type machine='q35'>hvm</type>${rig.kernel}</os><features><acpi/><apic/></features><devices>
    <disk type='volume'><source pool='images' volume='volume'/><target dev='vda'/><blockio logical_block_size='4096' physical_block_size='4096'/></disk>
    ${await networkDisk(t, rig, 'vdb')}
    <controller type='scsi' model='virtio-scsi'/>${disk(rig.image('scsi'), 'sda', 'scsi', '<serial>0b1c2d3e-4f50-6172-8394-a5b6c7d8e9f0</serial>')}
    ${nic('virtio', "<driver queues='2'/><mtu size='1500'/>")}
    ${nic('virtio', "<driver rx_queue_size='512'><host tso6='off'/><guest ufo='off'/></driver><rom enabled='no'/>")}
    <controller type='usb' model='nec-xhci'/><input type='keyboard' bus='usb'/><input type='tablet' bus='usb'/><serial type='pty'/></devices>`);
    const original = await protectUnderLoad(t, rig, 'hidraw0 hidraw1 ping1 ping2 sda vda vdb');
    t.match(original.join('\n'), /rx-1 tx-0 tx-1/);
    t.equal(await rig.shell('tail -c 20 /dev/vdb | grep -c remote'), '1');
    await growAndHandBack(t, rig, original, ['virtio-blk', 'virtio-scsi', 'sata']);
  },
);

void t.test('q35 with rtl8139, UHCI and EHCI behind a bridge', { skip, timeout }, async (t) => {
  const rig = await HardwareDomain.prepare(t);
  await rig.start(`<os><type machine='q35'>hvm</type>${rig.kernel}</os><features><acpi/><apic/></features><devices>
    ${disk(rig.image('sata'), 'sda', 'sata', "<geometry cyls='8' heads='16' secs='63'/>")}
    ${nic('rtl8139', "<acpi index='3'/>")}<serial type='pty'/><sound model='ich6'><codec type='micro'/></sound>
    <controller type='usb' index='2' model='piix4-uhci'/><input type='keyboard' bus='usb'><address type='usb' bus='2' port='1'/></input>
    <controller type='usb' index='0' model='piix3-uhci'/><controller type='usb' index='1' model='ehci'/>
    <input type='tablet' bus='usb'/><input type='mouse' bus='usb'><address type='usb' bus='1' port='1'/></input></devices>`);
  const original = await protectUnderLoad(t, rig, 'dsp hidraw0 hidraw1 hidraw2 ping1 sda');
  t.match(original.join('\n'), /acpi_index:3/);
  const lines = Array.from({ length: 20_000 }, (_, index) => index).join('\n');
  await rig.awaitProtection();
  const [echoed] = await Promise.all([rig.shell(`cat <<END\n${lines}\nEND`), rig.kill('primary')]);
  t.ok(echoed === lines, 'full segments pass both ways while the primary dies');
  await rig.unprotect();
  await rig.protect('--reboot');
  await rig.awaitBoot();
  t.same(await rig.inventory(), original, 'the inventory after protect --reboot');
  await rig.unprotect();
  t.same(await rig.inventory(), original, 'it goes back while it runs');
});

void t.test('QXL moves live, and --reboot mirrors a network disk', { skip, timeout }, async (t) => {
  const rig = await HardwareDomain.prepare(t);
  await rig.start(`<os><type machine='q35'>hvm</type>${rig.kernel}</os><features><acpi/><apic/></features><devices>
    ${await networkDisk(t, rig, 'vda')}${nic('virtio')}<serial type='pty'/>
    <input type='tablet' bus='usb'/><video><model type='qxl'/></video></devices>`);
  const original = await rig.inventory();
  await rig.shell('echo last words | dd of=/dev/vda bs=512 seek=1000 conv=sync,fsync');
  const storage = join(rig.host.images, 'tank');
  mkdirSync(storage, { mode: 0o700 });
  await rig.protect('--reboot', '--storage', storage);
  await rig.awaitBoot();
  t.equal(await rig.shell('dd if=/dev/vda bs=512 skip=1000 count=1 status=none | head -c 10'), 'last words');
  t.equal(await rig.shell('tail -c 20 /dev/vda | grep -c remote'), '1');
  await t.rejects(rig.unprotect(), /may not enter \S+tank/);
  chmodSync(storage, 0o711);
  await rig.unprotect();
  t.match(readdirSync(storage).join('\n'), /disk0\.raw$/m, 'the domain keeps its disk');

  t.match(await rig.protect('--check'), /QXL/, 'the check names its cost');
  t.same(await protectUnderLoad(t, rig, 'fb0 hidraw0 ping1 vda'), original);
  t.match(await rig.shell('cat /sys/class/graphics/fb0/name'), /qxl/);
});
