/** Only listed devices and properties of a domain reach QEMU. */
import t from 'tap';

import { chipsetArguments, deviceText } from '../../src/adapters/qemu/domain-arguments.js';
import { parseConfig } from '../../src/api/config/config.js';
import { readCommandLine, splitWords } from '../../src/import/libvirt-command-line.js';
import { quoted } from '../../src/lib/shell.js';

const base =
  'LC_ALL=C /usr/bin/qemu-system-x86_64 -S -machine pc-q35-7.2,usb=off,memory-backend=pc.ram -accel kvm';
const device = (settings: object): string => `-device ${quoted(JSON.stringify({ id: 'x', ...settings }))}`;
const read = (more: string) => readCommandLine(`${base} ${more}`);

void t.test('words are split as a shell would', async (t) => {
  const words = ['a b', "it's", '', '{"x":"-y"}', 'plain'];
  t.same(splitWords(words.map(quoted).join(' ')), words);
});

void t.test("a device keeps what the guest sees, and loses the domain's back ends", async (t) => {
  const nic = { driver: 'virtio-net-pci', mac: '52:54:00:00:00:01', bus: 'pci.1' };
  const line = read(
    `-no-hpet -cpu host,migratable=on -append '-x y' ${device({ ...nic, netdev: 'hostnet0' })}`,
  );
  t.same(line.unsupported, []);
  t.same(line.devices, [{ id: 'x', ...nic }]);
  t.same([line.machine, line.cpuModel, line.cpu], [{ usb: 'off', hpet: 'off' }, 'host', {}]);
});

void t.test("libvirt 8.0's NAME=VALUE devices are read as their JSON is", async (t) => {
  const devices = [
    [
      'pcie-root-port,port=16,chassis=1,multifunction=on,addr=0x2',
      { port: 16, chassis: 1, multifunction: true, addr: '0x2' },
    ],
    ['usb-tablet,bus=usb.0,port=1', { bus: 'usb.0', port: '1' }],
    [
      'scsi-hd,drive=libvirt-1-format,serial=007,wwn=5764824127192592813,write-cache=on',
      { serial: '007', wwn: '5764824127192592813', 'write-cache': 'on' },
    ],
    [
      'qxl-vga,ram_size=67108864,vram64_size_mb=0,vgamem_mb=16',
      { ram_size: 67108864, vram64_size_mb: 0, vgamem_mb: 16 },
    ],
    ['e1000e,netdev=hostnet0,romfile=', { romfile: '' }],
    ['vmcoreinfo', {}],
  ] as const;
  const words = `${base} -object rng-random,id=objrng0 ${devices.map(([text]) => `-device ${text}`).join(' ')}`;
  const line = readCommandLine(words, () => ({ name: 'it', settings: {} }));
  t.same(line.unsupported, []);
  t.strictSame(
    line.devices,
    devices.map(([text, settings]) => ({ driver: text.split(',')[0], ...settings })),
  );
  t.match(read('-device loader,file=/etc/shadow -device e1000,netdev=own'), {
    devices: { length: 0 },
    unsupported: [/loader/, /netdev=own/],
  });
});

void t.test('anything else is listed and left out', async (t) => {
  const cases = [
    [device({ driver: 'vfio-pci', host: '0000:01:00.0' }), /vfio-pci/],
    [device({ driver: 'constructor' }), /constructor/],
    [device({ driver: 'virtio-net-pci', romfile: '/etc/shadow' }), /romfile=\/etc\/shadow/],
    [device({ driver: 'virtio-blk-pci', packed: true }), /packed=true/],
    ['-device loader,file=/etc/shadow', /-device loader/],
    ['-fw_cfg name=opt/x,file=/etc/shadow', /-fw_cfg/],
    [`-object ${quoted('{"qom-type":"filter-dump","file":"/etc/x"}')}`, /filter-dump/],
    ['-global isa-fdc.drive=x', /isa-fdc.drive=x/],
    ['-machine pc-q35-7.2,dumpdtb=/etc/x', /dumpdtb/],
    ['-cpu qemu64,hv-reenlightenment=on', /hv-reenlightenment/],
    ['-cpu qemu64,hv-passthrough=on', /hv-passthrough/],
    ['-cpu host,migratable=off,invtsc=on', /invtsc/],
    ['-m size=1048576k,slots=2,maxmem=2097152k', /<maxMemory>/],
    ['-smbios file=/etc/shadow', /file=\/etc\/shadow of <sysinfo>/],
    ['-smbios type=11,path=/etc/shadow', /path=\/etc\/shadow of <sysinfo>/],
  ] as const;
  const { unsupported: said, ...kept } = read(cases.map(([words]) => words).join(' '));
  t.notMatch(JSON.stringify(kept), /etc|vfio|packed|hv-|invtsc/);
  for (const [words, pattern] of cases) t.match(said.join('\n'), pattern, words);
});

void t.test('the configuration is held to the same lists', async (t) => {
  const disk = { driver: 'virtio-blk-pci', drive: 'disk0' };
  const nic = { driver: 'virtio-net-pci', mac: '52:54:00:fa:1c:01' };
  const parse = (changes: object): unknown => {
    const none = { machine: {}, cpu: {}, topology: {}, rtc: {}, globals: {} };
    const names = { name: 'shop', origin: 'h1', definition: '0'.repeat(64), machineType: 'pc-q35-7.2' };
    const domain = { ...names, ...none, devices: [disk, nic], ...changes };
    const vm = {
      kind: 'qemu',
      firmware: 'bios',
      disks: [{ name: 'disk0', sizeMiB: 1 }],
      hardware: {},
      domain,
    };
    return parseConfig({
      version: 1,
      cluster: 'a-00000001',
      nodes: [{ name: 'h1', address: '10.0.0.1' }],
      vm,
    });
  };
  t.ok(parse({}));
  for (const changes of [
    { devices: [disk, nic, { driver: 'loader', file: '/etc/shadow' }] },
    { devices: [{ ...disk, drive: 'other' }, nic] },
    { devices: [disk] },
    { added: [{ driver: 'loader', file: '/etc/shadow' }] },
    { smbios: [{ type: '11', path: '/etc/shadow' }] },
    { cpu: { 'model-id': 'a,x-force-features=on' } },
    { machineType: 'pc,firmware=/etc/shadow' },
    { rtc: { 'base=utc,clock': 'rt' } },
  ])
    t.throws(() => parse(changes), { code: 'CONFIG_INVALID' }, JSON.stringify(changes));
});

void t.test('SMBIOS strings and WWNs reach QEMU as they were', async (t) => {
  const disk = '{"driver":"scsi-hd","wwn":5764824127192592813}';
  const line = read(
    `-smbios type=1,serial=a,,file=b -smbios type=11,value=x,value=y -device ${quoted(disk)}`,
  );
  t.same(line.smbios[0], { type: '1', serial: 'a,file=b' });
  t.equal(
    chipsetArguments({ ...line, name: 'shop' }).join(' '),
    '-smbios type=1,serial=a,,file=b -smbios type=11,value=x -smbios type=11,value=y',
  );
  t.same(line.devices.map(deviceText), [disk]);
});
