/**
 * The machine that libvirt makes of a domain. Its command line lacks what depends on a NIC's back end, and that of libvirt 9.0
 * also lacks a NIC's address and tuning. So those come from the XML.
 */
import {
  aliasOf,
  attributeOf,
  childrenOf,
  type DomainXml,
  type Element,
} from '../../adapters/libvirt/domain-xml.js';
import type { Libvirt } from '../../adapters/libvirt/virsh.js';
import { type CommandLine, readCommandLine } from '../../import/libvirt-command-line.js';
import { queuesOf, type Settings } from '../../lib/domain.js';
import { nameOf } from './fit-domain.js';
import { fitMachineType } from './host-machine.js';

/** Errors: LIBVIRT_FAILED. */
export async function machineOf(libvirt: Libvirt, xml: DomainXml): Promise<CommandLine> {
  const asked = xml.withoutImages().withoutNetworks();
  // The devices depend on the chipset, and not on the type's version.
  const substitute = await fitMachineType(libvirt, asked);
  const text = await libvirt.commandLine(asked.toString());
  const line = readCommandLine(text, (device) => {
    const element = elementOf(xml, device);
    if (element === undefined) return null;
    if (element.tagName !== 'interface') return { name: nameOf(element), settings: {} };
    const virtio = device['driver'] === 'virtio-net-pci' && virtioSettings(element);
    return { name: nameOf(element), settings: { ...placeOf(xml, element), ...romOf(element), ...virtio } };
  });
  return substitute === null ? line : { ...line, machineType: substitute.from };
}

function elementOf(xml: DomainXml, { id, mac }: Settings): Element | undefined {
  if (mac !== undefined) return xml.nic(String(mac));
  return childrenOf(xml.find('devices')).find(
    (one) => (one.tagName === 'disk' ? aliasOf(one) : attributeOf(one, 'alias', 'name')) === id,
  );
}

function placeOf(xml: DomainXml, nic: Element): Settings {
  if (attributeOf(nic, 'address', 'type') !== 'pci') return {};
  const number = (name: string): number => Number(attributeOf(nic, 'address', name));
  const index = number('bus');
  const controller = xml
    .devices('controller')
    .find((one) => one.getAttribute('type') === 'pci' && one.getAttribute('index') === String(index));
  const root = xml.find('os', 'type')?.getAttribute('machine')?.includes('q35') === true ? 'pcie.0' : 'pci.0';
  const acpiIndex = attributeOf(nic, 'acpi', 'index');
  return {
    bus: index === 0 ? root : ((controller && attributeOf(controller, 'alias', 'name')) ?? `pci.${index}`),
    addr: `0x${number('slot').toString(16)}${number('function') === 0 ? '' : `.0x${number('function')}`}`,
    ...(attributeOf(nic, 'address', 'multifunction') === 'on' && { multifunction: true }),
    ...(acpiIndex !== null && { 'acpi-index': Number(acpiIndex) }),
  };
}

function romOf(nic: Element): Settings {
  const romfile = attributeOf(nic, 'rom', 'enabled') === 'no' ? '' : attributeOf(nic, 'rom', 'file');
  return {
    ...(romfile !== null && { romfile }),
    ...(attributeOf(nic, 'rom', 'bar') === 'off' && { rombar: 0 }),
  };
}

function virtioSettings(nic: Element): Settings {
  const [driver] = childrenOf(nic, 'driver');
  const tuning = [...(driver?.attributes ?? [])].filter(
    ({ name }) => !['name', 'queues', 'txmode'].includes(name),
  );
  const offloads = childrenOf(driver).flatMap(({ tagName: side, attributes }) =>
    [...attributes].map(({ name, value }) => ({
      name: side === 'host' && ['csum', 'gso', 'mrg_rxbuf'].includes(name) ? name : `${side}_${name}`,
      value,
    })),
  );
  return {
    ...Object.fromEntries(
      [...tuning, ...offloads].map(({ name, value }) => [
        name,
        /^\d+$/.test(value) ? Number(value) : value === 'on',
      ]),
    ),
    ...queuesOf(Number(attributeOf(nic, 'driver', 'queues') ?? 1)),
    host_mtu: Number(attributeOf(nic, 'mtu', 'size') ?? 0),
  };
}
