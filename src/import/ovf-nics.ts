/** The NICs of an OVF descriptor. */
import { normalizeMac } from '../lib/typed-values.js';
import type { Differences } from './differences.js';
import { isTrue, type OvfItem } from './ovf-items.js';
import type { SourceNic } from './source-vm.js';
import type { XmlElement } from './xml.js';

/** oVirt writes an index into this list. The first is an old choice of rtl8139 or virtio, by the guest's drivers. */
const numberedModels = ['virtio', 'rtl8139', 'e1000', 'virtio', 'spapr-vlan', 'passthrough', 'e1000e'];

/** `virtualBox`: its own description of the hardware, which has the MAC addresses. */
export function readNics(
  items: readonly OvfItem[],
  virtualBox: XmlElement | null,
  differences: Differences,
): SourceNic[] {
  const adapters = virtualBox?.child('Network')?.done().children('Adapter') ?? [];
  const enabled = adapters.filter((one) => isTrue(one.attribute('enabled')));
  for (const adapter of enabled.slice(items.length))
    differences.lost(
      'nic',
      `VirtualBox's adapter ${adapter.attribute('slot')}, which is not among the devices`,
    );
  return items.map((item, index) => readNic(`NIC ${index + 1}`, item, enabled[index], differences));
}

function readNic(
  label: string,
  item: OvfItem,
  adapter: XmlElement | undefined,
  differences: Differences,
): SourceNic {
  const address = item.field('Address');
  // oVirt has the device's place there, as `{type=pci, bus=0x01, slot=0x00, function=0x0}`.
  const isPlace = address.startsWith('{');
  const given =
    item.field('MACAddress') || (isPlace ? '' : address) || (adapter?.attribute('MACAddress') ?? '');
  const mac = normalizeMac(given);
  const why = given === '' ? 'the OVF descriptor has none' : `${JSON.stringify(given.slice(0, 60))} is none`;
  if (mac === null) differences.changed(`${label} gets a new MAC address: ${why}`);
  const network = item.field('Connection');
  if (network !== '') differences.changed(`${label} was on ${network}; it joins the VM's network (--bridge)`);
  if (['AutomaticAllocation', 'IsPlugged', 'Linked'].map((name) => item.field(name)).includes('false'))
    differences.changed(`${label} was disconnected, and gets a link`);
  const subtype = item.field('ResourceSubType').toLowerCase();
  const named = (/^\d$/.test(subtype) ? numberedModels[Number(subtype)] : undefined) ?? subtype;
  const isVirtio = [named, adapter?.attribute('type') ?? ''].some((name) => /^virtio/i.test(name));
  return { mac, model: isVirtio ? 'virtio' : named || 'unspecified', pci: isPlace ? pciOf(address) : null };
}

function pciOf(place: string): SourceNic['pci'] {
  const field = (name: string): number => Number(new RegExp(`\\b${name}=(\\w+)`).exec(place)?.[1]);
  const pci = { bus: field('bus'), slot: field('slot'), function: field('function') };
  return Object.values(pci).every(Number.isInteger) ? pci : null;
}
