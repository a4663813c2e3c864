/** The devices of a libvirt domain other than its drives. What this file does not read is listed as dropped. */
import { normalizeMac } from '../lib/typed-values.js';
import type { Differences } from './differences.js';
import { noteFilters } from './libvirt-losses.js';
import { refuse } from './refusal.js';
import type { SourceNic, SourceVm } from './source-vm.js';
import { wholeNumber, type XmlElement } from './xml.js';

const agentChannel = 'org.qemu.guest_agent.0';

/** They only connect other devices, which are accounted for themselves. */
const plainControllers = ['pci', 'ide', 'sata', 'scsi', 'fdc', 'virtio-serial', 'ccid'];

/** Errors: IMAGE_UNUSABLE. */
export function readDevices(
  devices: XmlElement,
  differences: Differences,
): Pick<SourceVm, 'nics' | 'mtu' | 'watchdog' | 'guestAgent'> {
  devices.ignore('emulator', 'panic');
  readControllers(devices, differences);
  readDisplay(devices, differences);
  readSerialPort(devices);
  const isDefault = (name: string, attribute: string, ...values: string[]): XmlElement[] =>
    devices.select(name, (one) => values.includes(one.attribute(attribute) ?? '')).map((one) => one.done());
  isDefault('input', 'bus', 'ps2');
  isDefault('memballoon', 'model', 'none');
  isDefault('audio', 'type', 'none');
  isDefault('rng', 'model', 'virtio', 'virtio-transitional', 'virtio-non-transitional');
  const agents = devices.select('channel', (one) => one.child('target')?.attribute('name') === agentChannel);
  return {
    ...readNics(devices, differences),
    watchdog: readWatchdog(devices, differences),
    guestAgent: agents.map((agent) => agent.done()).length > 0,
  };
}

function readControllers(devices: XmlElement, differences: Differences): void {
  const present = devices
    .children('controller')
    .filter((controller) => controller.done().attribute('model') !== 'none');
  for (const type of new Set(present.map((controller) => controller.attribute('type') ?? '')))
    if (!plainControllers.includes(type)) differences.dropped(`the ${type} controller`);
}

function readDisplay(devices: XmlElement, differences: Differences): void {
  const model = devices.child('video')?.done().child('model')?.attribute('type') ?? 'none';
  if (model !== 'none' && model !== 'vga') differences.changed(`the ${model} display adapter becomes VGA`);
  for (const graphics of devices.children('graphics'))
    differences.changed(
      `the ${graphics.done().attribute('type')} display is reached with falcon console --vnc`,
    );
}

/** The first serial port, which libvirt also lists as a console, becomes `falcon console`. */
function readSerialPort(devices: XmlElement): void {
  const isLocal = (port: XmlElement): boolean =>
    ['pty', 'stdio', 'null'].includes(port.attribute('type') ?? 'pty');
  const isFirst = (port: XmlElement): boolean => {
    const target = port.child('target');
    const type = target?.attribute('type') ?? 'serial';
    return ['serial', 'isa-serial'].includes(type) && (target?.attribute('port') ?? '0') === '0';
  };
  for (const name of ['serial', 'console']) {
    let taken = false;
    const isWanted = (port: XmlElement): boolean => !taken && (taken = isLocal(port) && isFirst(port));
    devices.select(name, isWanted)[0]?.done();
  }
}

function readWatchdog(devices: XmlElement, differences: Differences): boolean {
  // The iTCO watchdog is a part of the q35 chipset, and libvirt adds it to every such domain.
  const watchdogs = devices.children('watchdog').filter((one) => one.done().attribute('model') !== 'itco');
  for (const watchdog of watchdogs) {
    const [model, action] = [watchdog.attribute('model'), watchdog.attribute('action') ?? 'reset'];
    differences.changed(
      `the ${model} watchdog (action ${action}) becomes an i6300esb that Falcon's guard handles`,
    );
  }
  return watchdogs.length > 0;
}

function readNics(devices: XmlElement, differences: Differences): Pick<SourceVm, 'nics' | 'mtu'> {
  const interfaces = devices.children('interface');
  const nics = interfaces.map((element, index) => readNic(element, index, differences));
  const mtus = interfaces.map((element) => {
    const size = element.child('mtu')?.attribute('size') ?? null;
    return size === null ? 1500 : wholeNumber(size, '<mtu size>');
  });
  const mtu = mtus.reduce((a, b) => Math.max(a, b), 0);
  if (new Set(mtus).size > 1) differences.changed(`all NICs get the largest MTU, ${mtu}`);
  return { nics, mtu: mtu === 0 ? null : mtu };
}

function readNic(element: XmlElement, index: number, differences: Differences): SourceNic {
  const label = `NIC ${index + 1}`;
  element.label = label;
  element.ignore('alias', 'target', 'rom', '@managed');
  const given = element.child('mac')?.done().attribute('address') ?? null;
  const mac = given === null ? null : normalizeMac(given);
  if (given !== null && mac === null) refuse(`${label} has the invalid MAC address ${JSON.stringify(given)}`);
  const type = element.attribute('type') ?? 'network';
  const source = element.child('source')?.done();
  const network = source?.attribute('bridge') ?? source?.attribute('network') ?? source?.attribute('dev');
  const was = network == null ? `a ${type} interface` : `on ${type} ${network}`;
  differences.changed(`${label} was ${was}; it joins the VM's network (--bridge)`);
  if (element.child('boot')?.done() !== undefined) differences.dropped(`booting from ${label}`);
  const filters = element.children('filterref').map((one) => one.done().attribute('filter') ?? '');
  const isIsolated = element.children('port').some((one) => one.attribute('isolated') === 'yes');
  noteFilters(label, { filters, isIsolated }, differences);
  const driver = element.child('driver');
  driver?.ignore('@name');
  // QEMU's default on x86.
  const model = element.child('model')?.attribute('type') ?? (type === 'hostdev' ? 'passthrough' : 'rtl8139');
  return { mac, model: model.startsWith('virtio') ? 'virtio' : model, pci: readPciAddress(element) };
}

function readPciAddress(element: XmlElement): SourceNic['pci'] {
  const address = element.child('address')?.done();
  if (address?.attribute('type') !== 'pci' || address.attribute('slot') === null) return null;
  const field = (name: string): number => Number(address.attribute(name) ?? 0);
  return { bus: field('bus'), slot: field('slot'), function: field('function') };
}
