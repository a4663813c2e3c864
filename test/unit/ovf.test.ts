/** An OVF descriptor is read whole: each device is kept, or is named in the report. */
import { writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { gzipSync } from 'node:zlib';
import t from 'tap';

import { Differences } from '../../src/import/differences.js';
import { readImages } from '../../src/import/inputs.js';
import { Progress } from '../../src/lib/progress.js';
import { Scratch } from '../../src/import/scratch.js';
import type { SourceVm } from '../../src/import/source-vm.js';
import { temporaryDirectory } from '../support/directory.js';
import { shell } from '../support/disk-images.js';

const folder = temporaryDirectory(t);
shell(
  folder,
  `truncate -s 1M system data floppy tpm.dat nvram.dat; echo text >notes
   qemu-img create -q -f vmdk -o subformat=monolithicFlat d.vmdk 1M`,
);
writeFileSync(join(folder, 'tools.gz'), gzipSync('a disc'));

const item = (type: number, fields: Record<string, string | number> = {}, attributes = ''): string => {
  const all = Object.entries({ ResourceType: type, ...fields });
  return `<Item ${attributes}>${all.map(([name, value]) => `<${name}>${value}</${name}>`).join('')}</Item>`;
};
const drive = (id: string, fields = {}, attributes = ''): string =>
  item(17, { InstanceID: id, HostResource: `ovf:/disk/${id}`, ...fields }, attributes);
const disk = (id: string, attributes = ''): string => `<Disk diskId='${id}' fileRef='${id}' ${attributes}/>`;

const uuid = '0f1e2d3c-4b5a-6978-8796-a5b4c3d2e1f0';

interface Read extends SourceVm {
  readonly notes: string[];
  readonly lost: string[];
}

async function read({
  files = ['system'],
  disks = disk('system'),
  drives = drive('system'),
  items = '',
  system = '',
  top = '',
}): Promise<Read> {
  const path = join(folder, 'vm.ovf');
  const references = files.map(
    (name) => `<File id='${name}' href='${name}' ${name.endsWith('.gz') ? "compression='gzip'" : ''}/>`,
  );
  writeFileSync(
    path,
    `<Envelope><References>${references.join('')}</References><DiskSection><Info>Disks</Info>${disks}</DiskSection>${top}
     <VirtualSystem id='${uuid}'>${system}<VirtualHardwareSection>${drives}${items}</VirtualHardwareSection></VirtualSystem></Envelope>`,
  );
  const [differences, scratch] = [new Differences(), new Scratch(join(folder, 'cluster'))];
  try {
    const vm = await readImages([path], null, {
      differences,
      scratch,
      progress: new Progress({ say: () => undefined }),
    });
    return { ...vm, notes: differences.lines(), lost: differences.losses.map(({ name }) => name) };
  } finally {
    scratch.remove();
  }
}

void t.test('items with one id are two devices, unless a deployment option changes the first', async (t) => {
  const nic = (last: number, attributes = ''): string =>
    item(10, { InstanceID: 7, Address: `00:50:56:00:00:0${last}` }, attributes);
  const macs = ({ nics }: Read): unknown[] => nics.map(({ mac }) => mac?.at(-1));
  const top =
    "<DeploymentOptionSection><Configuration id='s'/><Configuration id='l'/></DeploymentOptionSection>";
  t.same(macs(await read({ items: nic(1) + nic(2) })), ['1', '2']);
  t.same(macs(await read({ items: nic(1, "configuration='l'") })), ['1'], 'there are no options');
  t.same(macs(await read({ top, items: nic(1, "configuration='s'") + nic(2, "configuration='s'") })), [
    '1',
    '2',
  ]);
  const changed = item(10, { InstanceID: 7, ResourceSubType: 'VirtIO' }, "configuration='s'");
  const { nics } = await read({ top, items: nic(1) + changed + nic(3, "configuration='l'") });
  t.same(nics, [{ mac: '00:50:56:00:00:01', model: 'virtio', pci: null }]);
});

void t.test("oVirt's export keeps its machine, its NICs and its boot disk", async (t) => {
  const own = (bus: string, boot: boolean): string => `parentRef='' disk-interface='${bus}' boot='${boot}'`;
  const place = '{type=pci, slot=0x00, bus=0x02, domain=0x0000, function=0x0}';
  const vm = await read({
    files: ['data', 'system', 'tpm.dat', 'nvram.dat'],
    disks: disk('data', own('SATA', false)) + disk('system', own('VirtIO_SCSI', true)),
    drives: drive('data', { BootOrder: 0 }) + drive('system', { BootOrder: 1 }),
    system: "<BiosType>3</BiosType><Comment>a shop</Comment><VmInit rootPassword='secret'/><CustomCpuName/>",
    items: [
      '<System><VirtualSystemType>ENGINE 4.5.0.0</VirtualSystemType></System>',
      item(3, { num_of_sockets: 2, cpu_per_socket: 3 }),
      item(10, { ResourceSubType: 3, MACAddress: '56:6F:00:00:00:01', Address: place }),
      item(10, { ResourceSubType: 2, MACAddress: '56:6f:00:00:00:02', Linked: 'false' }),
      item(0, { Type: 'tpm', Device: 'tpm', HostResource: 'ovf:/file/tpm.dat' }),
      item(0, { Type: 'hostdev', Device: 'pci_0000_04_00_0' }),
      item(0, { Type: 'controller', Device: 'virtio-scsi' }),
      item(0),
    ].join(''),
  });
  t.match(vm, { machine: 'q35', firmware: 'uefi', secureBoot: true, uuid, cpus: 6, bootOrder: ['disk0'] });
  t.same(
    vm.disks.map(({ file, bus, serial }) => [basename(file.path), bus, serial]),
    [
      ['system', 'virtio-scsi', 'system'],
      ['data', 'sata', 'data'],
    ],
  );
  t.same(vm.nics, [
    { mac: '56:6f:00:00:00:01', model: 'virtio', pci: { bus: 2, slot: 0, function: 0 } },
    { mac: '56:6f:00:00:00:02', model: 'e1000', pci: null },
  ]);
  t.same(vm.lost, ['tpm', 'hostdev', 'nvram']);
  t.same(
    vm.notes.filter((note) => !/TPM|UEFI|pci_/.test(note)),
    [
      'changed: NIC 2 was disconnected, and gets a link',
      'dropped: a device of resource type 0',
      'dropped: settings of the old hypervisor: VmInit',
    ],
  );
});

void t.test('data that no device of the VM gets is a loss', async (t) => {
  const two = { files: ['system', 'data'], disks: disk('system') + disk('data') };
  t.same((await read(two)).lost, ['data']);
  const top =
    "<DeploymentOptionSection><Configuration id='s'/><Configuration id='l'/></DeploymentOptionSection>";
  t.same((await read({ ...two, top, items: drive('data', {}, "configuration='l'") })).lost, []);
  const floppy = item(14, { HostResource: 'ovf:/file/floppy' });
  t.same((await read({ files: ['system', 'floppy'], items: floppy + item(14) })).lost, ['floppy']);
  const efi = "<Config key='firmware' value='efi'/>";
  t.same((await read({ files: ['system', 'nvram.dat'], items: efi })).lost, ['nvram']);
  t.same((await read({ files: ['system', 'nvram.dat'] })).lost, [], "a BIOS's settings");
  const virtualBox =
    "<Machine><Hardware><TrustedPlatformModule type='v2_0'/><Network><Adapter slot='0' enabled='true'/></Network></Hardware></Machine>";
  t.same((await read({ system: virtualBox })).lost, ['tpm', 'nic']);
});

void t.test('other files and unknown settings are listed, and extents are not', async (t) => {
  const { notes, cdroms } = await read({
    ...{
      files: ['d.vmdk', 'd-flat.vmdk', 'notes', 'tools.gz'],
      disks: disk('d.vmdk'),
      drives: drive('d.vmdk'),
    },
    items: `${item(4, { VirtualQuantity: 64, Limit: 32 })}${item(15, { HostResource: 'ovf:/file/tools.gz' })}
      <ExtraConfig key='guestinfo.password' value='secret'/>`,
    system: '<FutureSection><a/></FutureSection>',
  });
  t.match(notes, {
    length: 2,
    0: /^dropped: settings of the old hypervisor: FutureSection, Limit, guestinfo.password$/,
    1: /^dropped: notes of /,
  });
  t.notMatch(cdroms[0]?.path, /\.gz$/);
  t.same((await read({ items: item(10, { Address: 'auto' }) })).notes, [
    'changed: NIC 1 gets a new MAC address: "auto" is none',
  ]);
});

void t.test("VMware's boot order is kept, and always has a disk", async (t) => {
  const order = async (...ids: string[]): Promise<readonly string[]> => {
    const { bootOrder } = await read({
      ...{ files: ['system', 'data'], disks: disk('system') + disk('data') },
      items: drive('data') + item(15, { InstanceID: 'cd' }),
      system: ids.map((id) => `<BootOrderSection instanceId='${id}'/>`).join(''),
    });
    return bootOrder;
  };
  t.same(
    [await order(), await order('data', 'cd'), await order('cd')],
    [[], ['disk1', 'cdrom0'], ['cdrom0', 'disk0']],
  );
});

void t.test('what cannot be read is refused with the cause', async (t) => {
  const nested = '<VirtualSystemCollection><VirtualSystem/></VirtualSystemCollection>';
  const cases = [
    [{ disks: disk('system', "parentRef='base'") }, /only the changes/],
    [{ disks: disk('system') + disk('system') }, /two disks or files with the id "system"/],
    [{ top: nested }, /describes 2 VMs/],
  ] as const;
  for (const [parts, message] of cases) await t.rejects(read(parts), { code: 'IMAGE_UNUSABLE', message });
});
