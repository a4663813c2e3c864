/** Lists what a domain asks of its host, none of which Falcon applies. An element that nobody knows counts as such. */
import { filterDomain } from '../../adapters/libvirt/domain-filter.js';
import { attributeOf, childrenOf, type DomainXml } from '../../adapters/libvirt/domain-xml.js';
import type { Differences } from '../../import/differences.js';
import { noteSecurityLabel } from '../../import/security-label.js';
import { parsePort } from '../../lib/bridge-port.js';
import { nameOf } from './fit-domain.js';

/** libvirt's bookkeeping, what Falcon copies, replaces or has a back end for, and what is reported as a loss. */
const accountedFor = [
  /^(@|(seclabel|metadata)\b)/,
  /^os\/(kernel|initrd|loader|nvram|@?firmware|smbios)\b/,
  /^devices\/(emulator|graphics)\b/,
  /^devices\/disk\/(source|@snapshot)$/,
  /^devices\/interface\/(filterref|port)$/,
  /^devices\/(serial|console|channel)\/(source|@tty)$/,
];

/** `bridges`: those that its NICs get. */
export function noteHostSettings(xml: DomainXml, bridges: readonly string[], differences: Differences): void {
  for (const [index, nic] of xml.devices('interface').entries())
    if (childrenOf(nic, 'vlan').length > 0 && parsePort(bridges[index] ?? '').vlan === null)
      differences.dropped(`<vlan> of ${nameOf(nic)}`);
  const copy = xml.withoutImages();
  for (const nic of copy.devices('interface')) copy.setBridge(nic, 'bridge');
  for (const path of filterDomain(copy, null, []).dropped) {
    if (accountedFor.some((pattern) => pattern.test(path))) continue;
    const names = path.replace(/^devices\//, '').split('/');
    differences.dropped(
      names
        .map((name) => (name.startsWith('@') ? `the ${name.slice(1)}` : `<${name}>`))
        .reverse()
        .join(' of '),
    );
  }
  for (const label of childrenOf(xml.find(), 'seclabel'))
    noteSecurityLabel((name) => label.getAttribute(name), differences);
  if (xml.find('iothreads') !== undefined) differences.dropped('<iothreads>');
  if (xml.find('cpu', 'cache')?.getAttribute('mode') === 'passthrough')
    differences.changed("<cache mode='passthrough'> becomes an emulated cache");
  for (const [name, usual] of [
    ['on_reboot', 'restart'],
    ['on_crash', 'destroy'],
  ] as const)
    if ((xml.find(name)?.textContent ?? usual) !== usual) differences.dropped(`<${name}>`);
  for (const device of childrenOf(xml.find('devices'))) {
    const name = nameOf(device);
    for (const limit of ['iotune', 'bandwidth'])
      if (childrenOf(device, limit).length > 0) differences.dropped(`<${limit}> of ${name}`);
    if (attributeOf(device, 'link', 'state') === 'down')
      differences.changed(`${name} has a link after its next boot`);
    if (device.tagName === 'graphics') differences.changed(`${name} is reached with falcon console --vnc`);
    if (device.getAttribute('model') === 'i6300esb') differences.changed(`Falcon's guard handles ${name}`);
  }
}
