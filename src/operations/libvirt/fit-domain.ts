/** Edits a domain's XML until Falcon has all of its hardware, and notes each edit. The rest of the machine stays as it is. */
import {
  attributeOf,
  childrenOf,
  type DomainXml,
  type Element,
  remove,
  removeChildren,
  targetOf,
} from '../../adapters/libvirt/domain-xml.js';
import { addsDriveOrNic, argumentsWithDevices } from '../../import/libvirt-losses.js';
import { bounds } from '../../lib/bounds.js';
import { machineTypePattern, ownMachineType } from '../../lib/machine-types.js';
import { quoted } from '../../lib/shell.js';
import { randomMac } from '../create/import-devices.js';
import type { Findings } from '../create/findings.js';

const always = (): boolean => true;
const has = (element: Element, name: string, values: RegExp): boolean =>
  values.test(element.getAttribute(name) ?? '');
const all = (element: Element, child: string, name: string, values: RegExp): boolean =>
  childrenOf(element, child).every((one) => has(one, name, values));

/** By the name of a device's element: whether Falcon has it. */
const supported = new Map<string, (device: Element) => boolean>([
  ...[
    'emulator',
    'disk',
    'interface',
    'console',
    'graphics',
    'audio',
    'memballoon',
    'lease',
    'redirfilter',
  ].map((name) => [name, always] as const),
  [
    'controller',
    (one) => has(one, 'type', /^(pci|usb|ide|sata|fdc|virtio-serial)$/) || has(one, 'model', /^virtio/),
  ],
  ['serial', (one) => all(one, 'target', 'type', /^(isa-serial|)$/)],
  ['channel', (one) => all(one, 'target', 'type', /^virtio$/)],
  ['input', (one) => has(one, 'bus', /^(ps2|usb)$/)],
  ['video', (one) => childrenOf(one.parentNode as Element, 'video')[0] === one],
  ['sound', (one) => has(one, 'model', /^ich[69]$/)],
  ['watchdog', (one) => has(one, 'model', /^(i6300esb|itco)$/)],
  ['rng', (one) => all(one, 'backend', 'model', /^(random|builtin)$/)],
  ['panic', (one) => has(one, 'model', /^(isa|)$/)],
  ['tpm', isPlainTpm],
]);

const unpluggable = ['redirdev', 'hostdev', 'vsock', 'filesystem'];
const holdingData = ['tpm', 'hostdev', 'filesystem'];
const videoMemoryMaxKiB = 16 * 1024;
const qxlMemoryMaxKiB = { ram: 128 * 1024, vram: 64 * 1024, vgamem: 64 * 1024, vram64: 0 };
const ahciPorts = 6;

function isPlainTpm(tpm: Element): boolean {
  const [backend] = childrenOf(tpm, 'backend');
  const isElsewhere = childrenOf(backend).some(({ tagName }) => ['encryption', 'source'].includes(tagName));
  return backend?.getAttribute('type') === 'emulator' && has(backend, 'version', /^2\.0$/) && !isElsewhere;
}

/** As the operator finds it in the XML. */
export function nameOf(element: Element): string {
  if (element.tagName === 'disk') return `<disk> ${targetOf(element)}`;
  if (element.tagName === 'interface') return `<interface> ${attributeOf(element, 'mac', 'address')}`;
  const attributes = ['type', 'model', 'bus'].filter((name) => element.hasAttribute(name));
  return `<${element.tagName}${attributes.map((name) => ` ${name}='${element.getAttribute(name)}'`).join('')}>`;
}

/** `machineTypes`: those of Falcon's QEMU. */
export function fitDomain(xml: DomainXml, machineTypes: readonly string[], findings: Findings): void {
  const type = xml.find('os', 'type');
  const machine = type?.getAttribute('machine') ?? '';
  if (!machineTypePattern.test(machine) || !machineTypes.includes(machine)) {
    findings.unsupported(`<type machine='${machine}'>`, ownMachineType(machine));
    type?.setAttribute('machine', ownMachineType(machine));
  }
  fitEmulator(xml, findings);
  alignMemory(xml);
  fitClock(xml, findings);
  fitBoard(xml, findings);
  fitDrives(xml, findings);
  removeUnsupported(xml, findings);
  fitNics(xml, findings);
  fitModels(xml, findings);
  fitArguments(xml, findings);
}

/** Without its back ends, the devices of these arguments cannot stay either. */
function fitArguments(xml: DomainXml, findings: Findings): void {
  for (const line of childrenOf(xml.root).filter(({ tagName }) => tagName.endsWith(':commandline'))) {
    if (!addsDriveOrNic(childrenOf(line).map((word) => word.getAttribute('value') ?? ''))) continue;
    findings.unsupportedData('args', argumentsWithDevices);
    remove(line);
  }
}

/** The 32-bit emulator saves a vCPU in another format. The 64-bit one runs the same guests. */
function fitEmulator(xml: DomainXml, findings: Findings): void {
  const emulator = xml.find('devices', 'emulator');
  if (emulator?.textContent?.endsWith('-i386') !== true) return;
  const path = emulator.textContent.replace(/i386$/, 'x86_64');
  findings.unsupported(`<emulator> ${emulator.textContent}`, path);
  emulator.textContent = path;
}

/** libvirt writes KiB. It rounds them up to whole MiB when it boots a domain, but not when it receives a running one. */
function alignMemory(xml: DomainXml): void {
  const memory = xml.find('memory');
  if (memory !== undefined) memory.textContent = String(Math.ceil(Number(memory.textContent) / 1024) * 1024);
}

/** These offsets start the RTC at a date that libvirt computes for each boot. */
function fitClock(xml: DomainXml, findings: Findings): void {
  const clock = xml.find('clock');
  if (clock === undefined || !has(clock, 'offset', /^(variable|absolute)$/)) return;
  const offset = clock.getAttribute('basis') ?? 'utc';
  findings.unsupported(`<clock offset='${clock.getAttribute('offset')}'>`, offset);
  for (const { name } of [...clock.attributes]) clock.removeAttribute(name);
  clock.setAttribute('offset', offset);
}

function fitBoard(xml: DomainXml, findings: Findings): void {
  for (const element of [xml.find('maxMemory'), xml.find('genid'), xml.find('cpu', 'numa')]) {
    if (element === undefined) continue;
    findings.unsupported(nameOf(element));
    remove(element);
    if (element.tagName === 'numa') removeChildren(xml.root, 'numatune', 'memoryBacking');
  }
  const online = xml.find('vcpu')?.getAttribute('current') ?? null;
  if (online === null) return;
  findings.unsupported(`<vcpu current='${online}'>`, `a fixed number of ${online}`);
  xml.setCpus(Number(online), null);
}

function removeUnsupported(xml: DomainXml, findings: Findings): void {
  const domain = quoted(xml.find('name')?.textContent ?? '');
  for (const device of childrenOf(xml.find('devices'))) {
    const { tagName } = device;
    if (supported.get(tagName)?.(device) === true) continue;
    const alias = unpluggable.includes(tagName) ? attributeOf(device, 'alias', 'name') : null;
    const remedy = alias === null ? undefined : `virsh detach-device-alias ${domain} ${quoted(alias)} --live`;
    const what = tagName === 'tpm' ? 'a <tpm> that is no emulated, unencrypted TPM 2.0' : nameOf(device);
    if (holdingData.includes(tagName) || has(device, 'model', /nvdimm|pmem/))
      findings.unsupportedData(tagName, what, remedy);
    else findings.unsupported(what, null, remedy);
    remove(device);
    if (tagName === 'hub') for (const input of xml.devices('input')) removeChildren(input, 'address');
  }
}

/** A bus that Falcon lacks becomes SATA: every system has the driver, and the disk stays `sdX`. */
function fitDrives(xml: DomainXml, findings: Findings): void {
  const controllers = (type: string): Element[] =>
    xml.devices('controller').filter((one) => one.getAttribute('type') === type);
  const virtioScsi = controllers('scsi').flatMap((one) =>
    has(one, 'model', /^virtio/) ? [one.getAttribute('index')] : [],
  );
  let port = controllers('sata').length * ahciPorts;
  const surplus = [
    ...xml.disks.slice(bounds.guestDisksMax - xml.devices('tpm').length),
    ...xml.cdroms.slice(bounds.guestCdromsMax),
  ];
  for (const drive of xml.devices('disk')) {
    const [name, bus] = [nameOf(drive), attributeOf(drive, 'target', 'bus') ?? ''];
    if (bus === 'fdc' || surplus.includes(drive)) {
      const what = `${name} (${bus === 'fdc' ? 'a floppy drive' : 'one drive too many'})`;
      if (childrenOf(drive, 'source').length === 0) findings.unsupported(what);
      else findings.unsupportedData(targetOf(drive), what);
      remove(drive);
      continue;
    }
    if (has(drive, 'device', /^lun$/)) {
      findings.unsupported(`device='lun' of ${name}`, 'an emulated disk');
      drive.setAttribute('device', 'disk');
      for (const attribute of ['rawio', 'sgio']) drive.removeAttribute(attribute);
    }
    if (xml.disks.includes(drive) && childrenOf(drive, 'readonly').length > 0) {
      findings.unsupported(`<readonly> of ${name}`, 'writable');
      removeChildren(drive, 'readonly');
    }
    if (['virtio', 'sata', 'ide'].includes(bus)) continue;
    if (bus === 'scsi' && virtioScsi.includes(attributeOf(drive, 'address', 'controller'))) continue;
    findings.unsupported(`the ${bus} bus of ${name}`, 'SATA');
    removeChildren(drive, 'alias', 'wwn', 'vendor', 'product');
    xml.put(drive, ['target', { dev: targetOf(drive), bus: 'sata' }]);
    const [controller, unit] = [Math.floor(port / ahciPorts), port++ % ahciPorts];
    xml.put(drive, ['address', { type: 'drive', controller, bus: 0, target: 0, unit }]);
  }
}

function fitNics(xml: DomainXml, findings: Findings): void {
  if (xml.devices('interface').length === 0) {
    findings.unsupported('a domain without <interface>', 'one with a NIC');
    xml.addDevice([
      'interface',
      { type: 'user' },
      [
        ['mac', { address: randomMac() }],
        ['model', { type: 'virtio' }],
      ],
    ]);
  }
  for (const nic of xml.devices('interface').slice(bounds.guestCardsMax)) {
    findings.unsupportedData('nic', `${nameOf(nic)} (one NIC too many)`);
    remove(nic);
  }
  for (const nic of xml.devices('interface')) {
    const model = attributeOf(nic, 'model', 'type') ?? 'hostdev';
    if (/^(virtio|e1000e?|rtl8139)$/.test(model)) continue;
    const type = model.startsWith('virtio') ? 'virtio' : 'e1000e';
    findings.unsupported(`the model ${model} of ${nameOf(nic)}`, type);
    xml.put(nic, ['model', { type }]);
  }
}

function fitModels(xml: DomainXml, findings: Findings): void {
  const replace = (device: Element, model: string): void => {
    findings.unsupported(`model='${device.getAttribute('model')}' of <${device.tagName}>`, model);
    device.setAttribute('model', model);
  };
  for (const device of childrenOf(xml.find('devices'))) {
    if (has(device, 'model', /transitional$/))
      replace(device, has(device, 'type', /^scsi$/) ? 'virtio-scsi' : 'virtio');
    if (has(device, 'model', /^(vt82c686b-uhci|pci-ohci)$/)) replace(device, 'qemu-xhci');
    if (attributeOf(device, 'model', 'name') === 'ioh3420') {
      findings.unsupported("<model name='ioh3420'>", 'pcie-root-port');
      xml.put(device, ['model', { name: 'pcie-root-port' }]);
    }
  }
  const model = xml.find('devices', 'video', 'model');
  if (model === undefined) return;
  const limits = { vga: { vram: videoMemoryMaxKiB }, qxl: qxlMemoryMaxKiB }[model.getAttribute('type') ?? ''];
  const fits = Object.entries(limits ?? {}).every(([name, most]) => Number(model.getAttribute(name)) <= most);
  if (
    has(model, 'type', /^(vga|cirrus|virtio|qxl|none)$/) &&
    fits &&
    attributeOf(model, 'acceleration', 'accel3d') !== 'yes'
  )
    return;
  findings.unsupported(`${nameOf(model)} of <video>`, 'VGA with 16 MiB');
  xml.put(xml.devices('video')[0]!, ['model', { type: 'vga', vram: videoMemoryMaxKiB }]);
}
