/** What `falcon unprotect` takes from a domain that another host may have written. */
import t from 'tap';

import { filterDomain } from '../../src/adapters/libvirt/domain-filter.js';
import { DomainXml } from '../../src/adapters/libvirt/domain-xml.js';

const image = '/images/shop-disk0.raw';
const domain = (inner: string): DomainXml => new DomainXml(`<domain type="kvm">${inner}</domain>`);
const devices = (inner: string): string => `<devices>${inner}</devices>`;

function filtered(inner: string, own: string | null = null): { text: string; dropped: readonly string[] } {
  const { xml, dropped } = filterDomain(domain(inner), own === null ? null : domain(own), [image]);
  return { text: xml.toString(), dropped };
}

/** The word `foreign` marks what concerns the host. */
const hostSettings = [
  '<q:commandline xmlns:q="http://libvirt.org/schemas/domain/qemu/1.0"><q:arg value="foreign"/></q:commandline>',
  '<seclabel type="static" model="dac"><label>foreign</label></seclabel>',
  '<os><kernel>/foreign</kernel></os>',
  '<os><loader>/foreign</loader><nvram>/foreign</nvram></os>',
  '<sysinfo type="fwcfg"><entry name="opt/a" file="/foreign"/></sysinfo>',
  '<os><nvram template="/foreign"/><smbios mode="foreign"/></os>',
  '<sysinfo type="smbios"><system><entry name="serial" file="/foreign"/></system></sysinfo>',
  '<cpu><model>qemu64,foreign=on</model></cpu>',
  '<constructor>foreign</constructor>',
  ...[
    '<emulator>/foreign</emulator>',
    '<disk type="block"><source dev="/dev/foreign"/></disk>',
    `<disk><driver type="foreign"/><source file="${image}"/></disk>`,
    '<disk><backingStore><source file="/foreign"/></backingStore></disk>',
    '<filesystem><source dir="/foreign"/></filesystem>',
    '<hostdev type="foreign"/>',
    '<tpm><backend type="passthrough"><device path="/foreign"/></backend></tpm>',
    '<tpm><backend type="emulator"><source type="dir" path="/foreign"/></backend></tpm>',
    '<interface type="bridge"><virtualport type="openvswitch"><parameters interfaceid="foreign"/></virtualport></interface>',
    '<interface type="bridge"><script path="foreign"/><rom file="foreign"/></interface>',
    '<serial type="file"><source path="/foreign"/><log file="/foreign"/></serial>',
    '<channel type="unix"><target type="virtio" name="../foreign"/></channel>',
    '<graphics type="vnc" socket="/foreign"><listen type="address" address="foreign"/></graphics>',
    '<input type="evdev"><source dev="/foreign"/></input>',
    '<rng model="virtio"><backend model="random">/foreign</backend></rng>',
  ].map(devices),
];

void t.test("a setting of the host is kept only if this host's libvirt has it too", async (t) => {
  for (const setting of hostSettings) {
    for (const own of [null, setting.replaceAll('foreign', 'local')]) {
      const { text, dropped } = filtered(setting, own);
      t.notMatch(text, 'foreign', setting);
      t.not(dropped.length, 0, 'and that is reported');
    }
    t.same(filtered(setting, setting), { text: domain(setting).toString(), dropped: [] });
  }
});

void t.test('confinement cannot be turned off', async (t) => {
  for (const label of ['<seclabel type="none"/>', '<seclabel type="dynamic" model="none"/>'])
    t.same(filtered(label).dropped, ['seclabel']);
  for (const nic of ['<interface/>', '<interface type="user"/>'])
    t.same(filtered(devices(nic)).dropped, ['devices/interface']);
});

void t.test("the host's own settings cannot be moved to another device", async (t) => {
  const serial = '<serial type="dev"><source path="/dev/ttyS0"/></serial>';
  const { dropped } = filtered(devices(serial + serial), devices(serial));
  t.same(dropped, ['devices/serial/@type', 'devices/serial/source']);
});

void t.test('markup that libvirt might read differently is not passed on', async (t) => {
  const { text } = filtered(devices('<emulator>/foreign<a/></emulator><!--foreign--><?foreign a?>'));
  t.notMatch(text, 'foreign');
});
