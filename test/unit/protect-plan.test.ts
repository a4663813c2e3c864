/** What `falcon protect` replaces, drops and reports of a domain, and what needs consent. */
import t from 'tap';

import { aliasOf, DomainXml, portOf } from '../../src/adapters/libvirt/domain-xml.js';
import { bridgePort } from '../../src/api/fields.js';
import { Findings } from '../../src/operations/create/findings.js';
import { unacceptedLosses } from '../../src/operations/create/losses.js';
import { fitDomain } from '../../src/operations/libvirt/fit-domain.js';
import { noteHostSettings } from '../../src/operations/libvirt/host-settings.js';
import { inspectFilters, inspectNics } from '../../src/operations/libvirt/inspect-hosts.js';
import { compareDefinitions } from '../../src/operations/libvirt/inspect-storage.js';

const disk = (dev: string, file: string, more = ''): string =>
  `<disk type='file' device='disk'><source file='${file}'/><target dev='${dev}' bus='virtio'/>${more}</disk>`;

function domain(devices: string, top = '', machine = 'pc-q35-7.2'): DomainXml {
  const nic = "<interface type='bridge'><mac address='52:54:00:00:00:01'/><model type='virtio'/></interface>";
  return new DomainXml(
    `<domain><name>shop</name><os><type machine='${machine}'/></os>${top}<devices>${disk('vda', '/a')}${nic}${devices}</devices></domain>`,
  );
}

function linesOf({ obstacles, differences }: Findings, drop: readonly string[] = []): string[] {
  const stops = [...obstacles, ...unacceptedLosses(differences.losses, drop)];
  return [...stops.map(({ what, remedy }) => `${what}: ${remedy}`), ...differences.lines()];
}

function fitted(xml: DomainXml, reboots: boolean, ...drop: string[]): string[] {
  const findings = new Findings(reboots, drop);
  fitDomain(xml, ['pc-q35-7.2'], findings);
  return linesOf(findings, drop);
}

void t.test('what stops a live move is what a reboot replaces, and nothing else', async (t) => {
  const foreign = (): DomainXml =>
    domain("<video><model type='vmvga'/></video><sound model='ich6'/><gadget/>", '', 'pc-q35-rhel9.4.0');
  t.same(fitted(foreign(), false), [
    "<type machine='pc-q35-rhel9.4.0'> is not supported: use --reboot",
    '<gadget> is not supported: use --reboot',
    "<model type='vmvga'> of <video> is not supported: use --reboot",
  ]);
  const xml = foreign();
  t.same(fitted(xml, true), [
    "changed: <type machine='pc-q35-rhel9.4.0'> becomes pc-q35-7.2",
    "changed: <model type='vmvga'> of <video> becomes VGA with 16 MiB",
    'dropped: <gadget>',
  ]);
  t.equal(
    xml.toString(),
    domain("<video><model type='vga' vram='16384'/></video><sound model='ich6'/>").toString(),
  );
});

void t.test("QXL and Ubuntu's machine types stay", async (t) => {
  const findings = new Findings(false, []);
  const qxl = (kiB: number): string =>
    `<video><model type='qxl' ram='${kiB}' vram='65536' vgamem='16384'/></video>`;
  fitDomain(domain(qxl(65_536), '', 'pc-q35-jammy'), ['pc-q35-jammy'], findings);
  noteHostSettings(domain(qxl(65_536)), [], findings.differences);
  t.same(linesOf(findings), []);
  t.match(fitted(domain(qxl(1 << 20)), false), [/qxl.* is not supported/]);
  t.match(fitted(domain('', '', 'pc-q35-jammy-hpb'), false), [/jammy-hpb.* is not supported/]);
});

void t.test('the definition has the memory that the guest boots with', async (t) => {
  const xml = domain('', "<memory unit='KiB'>200000</memory>");
  t.same(fitted(xml, true), []);
  t.equal(xml.find('memory')?.textContent, String(196 * 1024));
});

void t.test('no guest migrates from or to the 32-bit emulator', async (t) => {
  const on = (target: string): DomainXml => domain(`<emulator>/usr/bin/qemu-system-${target}</emulator>`);
  t.same(fitted(on('i386'), false), ['<emulator> /usr/bin/qemu-system-i386 is not supported: use --reboot']);
  const xml = on('i386');
  fitted(xml, true);
  t.equal(xml.toString(), on('x86_64').toString());
});

void t.test('a variable clock becomes its basis', async (t) => {
  const xml = domain('', "<clock offset='variable' adjustment='7' basis='localtime'/>");
  t.same(fitted(xml, true), ["changed: <clock offset='variable'> becomes localtime"]);
  t.equal(xml.toString(), domain('', "<clock offset='localtime'/>").toString());
});

void t.test('data, keys and NICs are dropped only by name', async (t) => {
  const holders = {
    tpm: "<tpm><backend type='emulator' version='1.2'/></tpm>",
    hostdev: "<hostdev type='pci'/>",
    filesystem: "<filesystem type='mount'/>",
    memory: "<memory model='nvdimm'/>",
    nic: "<interface><model type='virtio'/></interface>".repeat(8),
    fda: "<disk device='floppy'><source file='/f'/><target dev='fda' bus='fdc'/></disk>",
  };
  for (const [name, device] of Object.entries(holders)) {
    t.match(fitted(domain(device), true, 'other'), [new RegExp(`^the VM would lose .*--drop ${name}$`)]);
    t.match(fitted(domain(device), false, name), [/is not supported: use --reboot --drop/]);
    t.match(fitted(domain(device), true, name), [/^dropped: /]);
  }
});

void t.test('a disk of the other definition is a loss, also under a name that both have', async (t) => {
  const findings = new Findings(false, []);
  compareDefinitions(domain(disk('vdb', '/b')), domain(disk('vdb', '/archive')), findings);
  t.match(linesOf(findings), { length: 2, 0: /would lose <disk> vdb \(\/archive\).*--drop vdb/ });
});

void t.test('a NIC, a filter and port isolation are losses, in either definition', async (t) => {
  const nic = (more: string): string => `<interface><mac address='52:54:00:00:00:02'/>${more}</interface>`;
  const lost = (taken: string, other: string): string[] => {
    const findings = new Findings(false, []);
    compareDefinitions(domain(taken), domain(other), findings);
    inspectFilters([domain(taken), domain(other)], findings.differences);
    inspectNics(domain(taken), findings.obstacles);
    t.same(findings.obstacles, []);
    return findings.differences.losses.map(({ name }) => name);
  };
  const filtered = nic("<filterref filter='web'/><port isolated='yes'/>");
  t.same(lost('', nic('')), ['nic']);
  t.same(lost(filtered, filtered), ['filter', 'isolation']);
  t.same(lost(nic(''), filtered), ['filter', 'isolation']);
  t.same(lost(nic("<port isolated='no'/>"), nic('')), []);
});

void t.test("a drive in QEMU's own arguments is a loss", async (t) => {
  const withWord = (word: string): DomainXml =>
    domain('', `<q:commandline xmlns:q='q'><q:arg value='${word}'/></q:commandline>`);
  t.match(fitted(withWord('-drive'), true), [/would lose <qemu:commandline>.*--drop args$/]);
  t.same(fitted(withWord('-global'), true), []);
});

void t.test('a disk on another bus keeps its data, on SATA', async (t) => {
  const xml = domain(`<controller type='sata' index='0'/>${disk('sda', '/b').replace('virtio', 'usb')}`);
  t.same(fitted(xml, true), ['changed: the usb bus of <disk> sda becomes SATA']);
  t.same(xml.disks.map(aliasOf), ['virtio-disk0', 'sata1-0-0']);
});

void t.test('settings of the host, and unknown ones, are listed', async (t) => {
  const findings = new Findings(false, []);
  const xml = domain(
    `${disk('vdb', '/b', '<iotune/>')}<serial type='pty'><log file='/l'/></serial>`,
    '<cputune/><future/>',
  );
  noteHostSettings(xml, [], findings.differences);
  t.same(
    linesOf(findings),
    ['<cputune>', '<future>', '<log> of <serial>', '<iotune> of <disk> vdb'].map(
      (what) => `dropped: ${what}`,
    ),
  );
});

void t.test('a security label is named with its replacement', async (t) => {
  const findings = new Findings(false, []);
  const labels = "<seclabel type='static' model='selinux'/><seclabel model='dac'/><seclabel type='none'/>";
  noteHostSettings(domain('', labels), [], findings.differences);
  t.match(linesOf(findings), [
    /^changed: <seclabel model='selinux'>: Landlock confines .* replaces libvirt's SELinux label$/,
    /^changed: <seclabel model='dac'>: QEMU runs as a user of its own$/,
    /^changed: <seclabel>: Landlock confines .* has it$/,
  ]);
});

void t.test('a VLAN goes into the XML and back', async (t) => {
  const xml = domain('');
  const nic = xml.devices('interface')[0]!;
  for (const port of ['br0:4094', 'br0.7']) {
    xml.setBridge(nic, bridgePort.parse(port));
    t.equal(portOf(nic), port);
  }
  xml.setBridge(nic, bridgePort.parse('br0:20:trunk=10+30-31'));
  t.match(
    xml.toString(),
    /trunk="yes"><tag id="20" nativeMode="untagged".><tag id="10".><tag id="30".><tag id="31"/,
  );
  for (const port of [
    'br0:0',
    'br0:4095',
    'br0:',
    ':20',
    'br0:1:2',
    'br0:trunk=',
    'br0:trunk=9-3',
    'br0:trunk=4095',
    '-x:3',
  ])
    t.notOk(bridgePort.safeParse(port).success, port);
});
