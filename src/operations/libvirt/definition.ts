/** The libvirt domain that a VM becomes, on the files of one replica. */
import { existsSync, readFileSync, statSync } from 'node:fs';
import { basename, join } from 'node:path';

import { filterDomain } from '../../adapters/libvirt/domain-filter.js';
import {
  attributeOf,
  type DiskImage,
  DomainXml,
  type Element,
  removeChildren,
  sourceOf,
  targetOf,
} from '../../adapters/libvirt/domain-xml.js';
import { uefiCodeFor } from '../../adapters/qemu/qemu-arguments.js';
import { type ClusterPlace, diskPlaces, mediaDirectory, nodePaths } from '../../api/directory/cluster.js';
import type { NodeConfig } from '../../api/config/config.js';
import { cardsOf, type QemuVmConfig } from '../../api/config/vm-config.js';
import { qemuVmOf } from '../../api/directory/vm-shape.js';
import type { SourceVm } from '../../import/source-vm.js';
import { bounds } from '../../lib/bounds.js';
import { parsePort } from '../../lib/bridge-port.js';
import { isTpm } from '../../lib/disks.js';
import { devicesOf, hostMtuOf } from '../../lib/domain.js';
import { FalconError } from '../../lib/errors.js';
import type { Release } from '../../state/handover-schema.js';
import { DomainFiles } from './domain-files.js';
import { summaryOf } from './inspect-guest.js';
import { newDomain } from './new-domain.js';
import { originalTargets, reshapeDomain } from './reshaped-domain.js';

export interface Target {
  readonly name: string;
  readonly uuid: string;
  /** One for each NIC; none: those that the domain had. */
  readonly bridges: readonly string[];
  /** This host's bridges of Open vSwitch. */
  readonly switches: readonly string[];
  /** Where libvirt's QEMU can reach files. */
  readonly images: string;
  /** The definition that `falcon protect` has left in this host's libvirt; null: it ran on another host. */
  readonly own: DomainXml | null;
  /** The one before that; null: this host has not kept it. */
  readonly original: string | null;
  /** The names of the disks that are only ordered so far. */
  readonly newDisks?: readonly string[];
}

export interface Definition extends Pick<Release, 'xml' | 'links'> {
  readonly blanks: NonNullable<Release['blanks']>;
  /** The original definition on the same files; null: it is unknown, or lacks a drive or a NIC that the guest was running with. */
  readonly restored: string | null;
  /** What was left out of the stored domain. */
  readonly dropped: readonly string[];
  /** The configuration has other hardware than the stored domain. */
  readonly reshaped: boolean;
}

interface Replica {
  readonly place: ClusterPlace;
  readonly node: NodeConfig;
  readonly vm: QemuVmConfig;
  readonly files: DomainFiles;
  /** By the name of the VM's drive. */
  readonly images: ReadonlyMap<string, DiskImage>;
}

/** What `falcon protect` has stored, or another host claims that it has; null: the VM did not come from libvirt that way. */
export function storedDefinition({ directory, config }: ClusterPlace): string | null {
  const digest = qemuVmOf(config).domain?.definition;
  if (digest === undefined) return null;
  const path = join(mediaDirectory(directory), digest);
  if (statSync(path).size > bounds.importDocumentMaxBytes)
    throw new FalconError('MIGRATION_REFUSED', `${path} is too large for the definition of a domain`);
  return readFileSync(path, 'utf8');
}

/** `place`: as the node's replica has it. `stored`: from storedDefinition. Errors: MIGRATION_REFUSED. */
export function definitionOf(
  place: ClusterPlace,
  node: NodeConfig,
  stored: string | null,
  target: Target,
): Definition {
  const vm = qemuVmOf(place.config);
  const files = new DomainFiles(place, node, target.images);
  const { links, blanks } = files;
  const images = new Map<string, DiskImage>();
  for (const { path, name, bytes } of diskPlaces(place, node).filter((disk) => !isTpm(disk))) {
    const isNew = target.newDisks?.includes(name) === true;
    images.set(name, isNew ? files.reachNew(path, `${name}.raw`, bytes) : files.reach(path, `${name}.raw`));
  }
  for (const { name, image } of vm.hardware?.cdroms ?? [])
    if (image !== null)
      images.set(name, files.reach(join(mediaDirectory(place.directory), image), `${name}.iso`));
  const replica = { place, node, vm, files, images };
  if (stored === null) {
    const made = newDomain(vm, files, images);
    connect(made, replica, target);
    setFlash(made, replica, '');
    return { xml: made.toString(), links, blanks, restored: null, dropped: [], reshaped: false };
  }
  const xml = new DomainXml(stored);
  const before = summaryOf(xml);
  const original = target.original === null ? null : new DomainXml(target.original);
  const restored = original !== null && covers(original, xml) ? original : null;
  const adapt = (domain: DomainXml): boolean => {
    setImages(domain, replica, before);
    setBootFiles(domain, replica, target.own);
    const changed = reshapeDomain(domain, vm, before, images);
    connect(domain, replica, target);
    return changed;
  };
  const loader = xml.find('os', 'loader');
  const reshaped = [adapt(xml), setMtus(xml, vm), hasOtherFirmware(vm, before, loader)].includes(true);
  if (restored !== null) adapt(restored);
  // The flash is added after the filter, or a disk could name the host's firmware.
  if (vm.firmware === 'uefi') removeFlash(xml);
  const { xml: filtered, dropped } = filterDomain(xml, target.own, files.paths);
  setFlash(filtered, replica, loader?.textContent ?? '');
  if (restored !== null) setFlash(restored, replica, restored.find('os', 'loader')?.textContent ?? '');
  return {
    xml: filtered.toString(),
    links,
    blanks,
    restored: restored?.toString() ?? null,
    dropped,
    reshaped,
  };
}

function hasOtherFirmware(vm: QemuVmConfig, before: SourceVm, loader: Element | undefined): boolean {
  if (vm.firmware !== 'uefi') return false;
  const isSecure = vm.hardware?.secureBoot === true;
  return (
    before.firmware !== 'uefi' ||
    (loader !== undefined && isSecure !== (loader.getAttribute('secure') === 'yes'))
  );
}

function covers(original: DomainXml, stored: DomainXml): boolean {
  const partsOf = (xml: DomainXml): unknown[] => [
    ...xml.disks.map((disk) => `${targetOf(disk)} ${sourceOf(disk)}`),
    ...xml.cdroms.map(targetOf),
    ...xml.devices('interface').map((nic) => attributeOf(nic, 'mac', 'address')),
  ];
  return partsOf(stored).every((part) => partsOf(original).includes(part));
}

/** Errors: MIGRATION_REFUSED. */
function required(device: Element | undefined, kind: string): Element {
  if (device === undefined)
    throw new FalconError('MIGRATION_REFUSED', `the stored domain lacks a ${kind} of the VM`);
  return device;
}

/** `before` has the drives in the order in which `falcon protect` has numbered them. */
function setImages(xml: DomainXml, { vm, images }: Replica, before: SourceVm): void {
  const added = (vm.domain?.added ?? []).map(({ drive }) => drive);
  const cdroms = (vm.hardware?.cdroms ?? []).map(
    ({ name }, index) => [name, before.cdroms[index]?.name] as const,
  );
  const targets = new Map([...originalTargets(vm, before), ...cdroms]);
  for (const [name, image] of images)
    if (!added.includes(name)) xml.setImage(required(xml.drive(targets.get(name)), 'drive'), image);
  // The stored domain may name an image that has been ejected since.
  for (const [name, target] of cdroms) {
    const drive = xml.drive(target);
    if (drive !== undefined && !images.has(name)) removeChildren(drive, 'source');
  }
}

/** The domain's own kernel is used only on the host that it came from. */
function setBootFiles(xml: DomainXml, { vm, files }: Replica, own: DomainXml | null): void {
  for (const name of ['kernel', 'initrd'] as const) {
    const [stored, here] = [xml, own].map((domain) => domain?.find('os', name)?.textContent);
    const copy = vm[name];
    if (stored != null && copy !== null && !(stored === here && existsSync(stored)))
      xml.put(xml.find('os')!, [name, {}, files.reach(copy, name).path]);
  }
}

/** An earlier release has given all NICs the same MTU. Returns whether one has changed. */
function setMtus(xml: DomainXml, vm: QemuVmConfig): boolean {
  let changed = false;
  for (const device of devicesOf(
    vm.domain!,
    cardsOf(vm).map(({ mac }) => mac),
  )) {
    const size = device['driver'] === 'virtio-net-pci' ? hostMtuOf(device, vm.mtu) : 0;
    if (size <= 0) continue;
    const nic = required(xml.nic(String(device['mac'])), 'NIC');
    changed ||= attributeOf(nic, 'mtu', 'size') !== String(size);
    xml.put(nic, ['mtu', { size }]);
  }
  return changed;
}

/** To this host's bridges. */
function connect(xml: DomainXml, replica: Replica, { name, uuid, bridges, switches }: Target): void {
  // Under another identity it would replace one of this host's domains.
  xml.put(xml.root, ['name', {}, name]);
  xml.put(xml.root, ['uuid', {}, uuid]);
  for (const [index, port] of bridges.entries()) {
    const nic = required(xml.nic(cardsOf(replica.vm)[index]!.mac), 'NIC');
    xml.setBridge(nic, port, switches.includes(parsePort(port).bridge));
  }
}

/** Returns the element that had it. */
function removeFlash(xml: DomainXml): Element {
  const os = required(xml.find('os'), 'firmware');
  os.removeAttribute('firmware');
  removeChildren(os, 'firmware', 'loader', 'nvram');
  return os;
}

/** The domain should outlast Falcon's package. A running guest brings its own firmware along. */
function systemsCopyOf(code: string): string {
  const path = join('/usr/share/OVMF', basename(code));
  return existsSync(path) ? path : code;
}

/** `named`: the loader that the domain had. */
function setFlash(
  xml: DomainXml,
  { place, node, vm: { firmware, hardware }, files }: Replica,
  named: string,
): void {
  if (firmware !== 'uefi') return;
  const os = removeFlash(xml);
  const variables = nodePaths(place.directory, node.name).uefi;
  const code =
    hardware?.uefiCode === undefined
      ? systemsCopyOf(uefiCodeFor(variables))
      : join(mediaDirectory(place.directory), hardware.uefiCode);
  // The package's file gets its updates, so it is preferred if it is the same.
  const isPackaged = /^\/usr\/share\/(OVMF|edk2\/ovmf)\/[\w.]+\.fd$/.test(named) && existsSync(named);
  const from = isPackaged && readFileSync(named).equals(readFileSync(code)) ? named : code;
  const secure = hardware?.secureBoot === true ? 'yes' : null;
  xml.put(os, [
    'loader',
    { readonly: 'yes', type: 'pflash', secure },
    files.reach(from, 'uefi-code.fd', { isPublic: true }).path,
  ]);
  xml.put(os, ['nvram', {}, files.reach(variables, 'uefi-variables.fd').path]);
  if (secure !== null && xml.find('features', 'smm') === undefined)
    xml.append(required(xml.find('features'), 'feature'), ['smm', { state: 'on' }]);
}
