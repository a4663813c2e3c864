/** Finds out whether this host's libvirt can take a guest, while the VM still has its backups. */
import { chmodSync, copyFileSync, mkdtempDisposableSync, truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import {
  attributeOf,
  childrenOf,
  DomainXml,
  remove,
  removeChildren,
  sourceOf,
} from '../../adapters/libvirt/domain-xml.js';
import type { Libvirt } from '../../adapters/libvirt/virsh.js';
import { cardsOf, type QemuVmConfig } from '../../api/config/vm-config.js';
import { isPassthrough } from '../../lib/cpu-models.js';
import { mebibyte } from '../../lib/disks.js';
import { devicesOf, type Settings } from '../../lib/domain.js';
import type { Release } from '../../state/handover-schema.js';
import { machineOf } from './domain-machine.js';

/** How the machine that libvirt would make differs from the one that the guest runs on. Errors: LIBVIRT_FAILED. */
export async function machineDifferences(libvirt: Libvirt, xml: string, vm: QemuVmConfig): Promise<string[]> {
  const line = await machineOf(libvirt, new DomainXml(xml));
  const placed = ({ driver, bus, addr }: Settings): string =>
    addr === undefined ? String(driver) : `${driver} at ${addr} of ${bus}`;
  const ours = devicesOf(
    vm.domain!,
    cardsOf(vm).map(({ mac }) => mac),
  ).map(placed);
  const theirs = line.devices.map(placed);
  const hasCpu = line.cpuModel === vm.cpuModel || (isPassthrough(line.cpuModel) && vm.cpuModel === 'base');
  return [
    ...ours.filter((device) => !theirs.includes(device)),
    ...theirs.filter((device) => !ours.includes(device)),
    ...(line.accelerator === vm.accelerator ? [] : ['the type of <domain>']),
    ...(hasCpu ? [] : ['<cpu>']),
    ...line.unsupported,
  ];
}

/**
 * Starts the domain under another name, paused and on empty disks in `images`, and ends it. Returns the MACs of the virtio NICs
 * that cannot reset a queue there. Errors: LIBVIRT_FAILED.
 */
export async function tryDomain(
  libvirt: Libvirt,
  { xml: text, links }: Release,
  cluster: string,
  images: string,
): Promise<string[]> {
  const xml = new DomainXml(text);
  const name = `${cluster}-trial`;
  using folder = mkdtempDisposableSync(join(images, `.${name}-`));
  chmodSync(folder.path, 0o711);
  detach(xml, name);
  for (const [index, drive] of xml.devices('disk').entries()) {
    if (sourceOf(drive) === '') continue;
    // The AppArmor profile of virt-aa-helper knows images by their extension.
    const path = join(folder.path, `${index}.raw`);
    writeFileSync(path, '', { mode: 0o600 });
    truncateSync(path, mebibyte);
    xml.setImage(drive, { path, isDevice: false });
  }
  for (const element of childrenOf(xml.find('os'))) {
    const link = links.find(({ to }) => to === element.textContent);
    if (link === undefined) continue;
    const path = join(folder.path, element.tagName);
    copyFileSync(link.from, path);
    chmodSync(path, link.isPublic === true ? 0o644 : 0o600);
    element.textContent = path;
  }
  const nics = xml.devices('interface').filter((nic) => attributeOf(nic, 'model', 'type') === 'virtio');
  for (const [index, nic] of nics.entries()) xml.put(nic, ['alias', { name: `ua-trial${index}` }]);
  const queries = nics.map((_, index) => ({
    path: `/machine/peripheral/ua-trial${index}`,
    property: 'queue_reset',
  }));
  const resets = await libvirt.readWhilePaused(name, xml.toString(), queries);
  return nics.flatMap((nic, index) =>
    resets[index] === false ? [attributeOf(nic, 'mac', 'address') ?? ''] : [],
  );
}

/** From its identity, and from what a start would take from the host or write to. */
function detach(xml: DomainXml, name: string): void {
  xml.put(xml.root, ['name', {}, name]);
  removeChildren(xml.root, 'uuid', 'sysinfo');
  for (const child of ['smbios', 'kernel', 'initrd', 'cmdline']) remove(xml.find('os', child));
  for (const device of childrenOf(xml.find('devices'))) {
    if (device.tagName === 'hostdev') remove(device);
    if (device.tagName === 'tpm') xml.put(device, ['backend', { type: 'emulator', version: '2.0' }]);
    removeChildren(device, 'log');
    if (device.tagName === 'disk' || device.getAttribute('type') !== 'file') continue;
    device.setAttribute('type', 'null');
    removeChildren(device, 'source');
  }
}
