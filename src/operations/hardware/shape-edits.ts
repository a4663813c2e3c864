/** The changes that an operator can make to a VM's shape, each as a function of its configuration. */
import { randomBytes } from 'node:crypto';

import { type ClusterPlace, diskPlaces, nodeNamed } from '../../api/directory/cluster.js';
import { type ClusterConfig, parseConfig } from '../../api/config/config.js';
import { pinnedHardware } from '../../api/config/hardware-config.js';
import { cardsOf, type DiskConfig, type QemuVmConfig } from '../../api/config/vm-config.js';
import { qemuVmOf } from '../../api/directory/vm-shape.js';
import { bounds } from '../../lib/bounds.js';
import { isTpm } from '../../lib/disks.js';
import { devicesOf, type DomainMachine, isNic, type Settings } from '../../lib/domain.js';
import { FalconError } from '../../lib/errors.js';
import { type NicModel, slotsOf } from '../../lib/hardware.js';
import { listed } from '../../lib/names.js';
import type { Confirm, Output } from '../output.js';
import { newDiskDevices, newNicDevices } from './domain-devices.js';
import { renamesOf } from './guest-order.js';
import { withDiskSlot, withNicSlot } from './slot-choice.js';

/** `directory` is that of the replicas. Errors: USAGE, CONFIG_INVALID, CHANGE_REFUSED. */
export type ShapeEdit = (place: ClusterPlace) => ClusterConfig;

/** null: unchanged. */
export function setResources(wanted: {
  readonly memoryMiB: number | null;
  readonly cpus: number | null;
}): ShapeEdit {
  return ({ config }) => {
    const vm = qemuVmOf(config);
    const [memoryMiB, cpus] = [wanted.memoryMiB ?? vm.memoryMiB, wanted.cpus ?? vm.cpus];
    // An earlier release cannot fit the domain's topology, and refuses a shape with `added`.
    const domain = cpus === vm.cpus ? {} : withAdded(vm, () => []);
    return parseConfig({ ...config, vm: { ...vm, memoryMiB, cpus, ...domain } });
  };
}

/** A smaller size changes nothing. */
export function growDisk(name: string, sizeMiB: number): ShapeEdit {
  return ({ config }) => {
    const vm = qemuVmOf(config);
    const disks = vm.disks.map((disk) =>
      disk.name === name && disk.sizeMiB < sizeMiB ? { ...disk, sizeMiB } : disk,
    );
    return parseConfig({ ...config, vm: { ...vm, disks } });
  };
}

/** Who is notified, before anything changes, that a new device may take the names of others in the guest. */
export interface Operator extends Pick<Output, 'say'> {
  readonly confirm: Confirm;
}

const unattended: Operator = {
  say: () => undefined,
  confirm({ lines }) {
    throw new FalconError('CHANGE_REFUSED', lines.join('; '));
  },
};

function reviewNames(
  kind: 'disk' | 'NIC',
  before: QemuVmConfig,
  after: ClusterConfig,
  operator: Operator,
): void {
  const { overtaken, raced } = renamesOf(before, qemuVmOf(after));
  const remedy = kind === 'NIC' ? 'matches its NICs by MAC address' : 'finds its disks by UUID or label';
  const risk = (others: readonly string[]): string =>
    `the guest may rename ${listed(others)} at its next boot; that is safe if it ${remedy}`;
  if (raced.length > 0) operator.say(`warning: the new ${kind} has another driver, so ${risk(raced)}`);
  if (overtaken.length > 0)
    operator.confirm({
      lines: [`the new ${kind} has no slot behind the others, so ${risk(overtaken)}`],
      wanted: 'rename',
    });
}

export interface NewDisk {
  readonly sizeMiB: number;
  /** null: the first free one of disk0, disk1 and so on; the bus of the last disk. */
  readonly name: string | null;
  readonly bus: string | null;
  /** By node: a file or block device in place of an image in its directory. */
  readonly paths: ReadonlyMap<string, string>;
}

export function addDisk({ sizeMiB, name, bus, paths }: NewDisk, operator = unattended): ShapeEdit {
  return ({ directory, config }) => {
    const vm = qemuVmOf(config);
    if (vm.disks.length >= bounds.guestDisksMax)
      throw new FalconError('CHANGE_REFUSED', `a VM has at most ${bounds.guestDisksMax} disks`);
    const names = vm.disks.map((disk) => disk.name);
    if (name !== null && names.includes(name))
      throw new FalconError('CHANGE_REFUSED', `the VM has a disk ${name}`);
    const removed = vm.removedDisks ?? [];
    if (name !== null && removed.includes(name))
      throw new FalconError(
        'CHANGE_REFUSED',
        `${name} was removed, and its data is kept; choose another name`,
      );
    for (const node of paths.keys())
      if (!nodeNamed(config, node).vm)
        throw new FalconError('USAGE', `${node} is a witness, and has no disks`);
    const last = vm.disks.findLast((one) => !isTpm(one));
    const disk = {
      name: name ?? firstFree('disk', 0, [...names, ...removed]),
      sizeMiB,
      bus: bus ?? last?.bus ?? 'virtio-blk',
    } as DiskConfig;
    const [disks, pinned] = [[...vm.disks, disk], pinnedHardware(vm)];
    const hardware = vm.domain === undefined ? withDiskSlot(pinned, disks, cardsOf(vm).length) : pinned;
    const grown = {
      ...{ ...vm, disks, hardware },
      ...withAdded(vm, (domain) => newDiskDevices(domain, disk)),
    };
    const nodes = config.nodes.map((node) => {
      if (node.disks.length === 0 && !paths.has(node.name)) return node;
      const places = diskPlaces({ directory, config: { ...config, vm: grown } }, { ...node, vm: true });
      return {
        ...node,
        disks: places.map(({ path }, i) => (i < names.length ? path : (paths.get(node.name) ?? path))),
      };
    });
    const next = parseConfig({ ...config, vm: grown, nodes });
    refuseSharedPaths({ directory, config: next }, paths);
    reviewNames('disk', vm, next, operator);
    return next;
  };
}

/** Two disks on one machine must not be the same file. */
function refuseSharedPaths(place: ClusterPlace, paths: NewDisk['paths']): void {
  for (const [name, path] of paths) {
    const { ssh } = nodeNamed(place.config, name);
    const neighbours = place.config.nodes.filter((node) => node.ssh === ssh);
    const uses = neighbours.flatMap((node) => diskPlaces(place, node)).filter((disk) => disk.path === path);
    if (uses.length > 1) throw new FalconError('CHANGE_REFUSED', `${path} would hold two disks`);
  }
}

export interface NewNic {
  /** null: a random one. */
  readonly mac: string | null;
  /** null: that of the last NIC. */
  readonly model: string | null;
  /** The hosts' bridge, where Falcon makes the taps; else the tap, or null for a name of Falcon's. */
  readonly bridge: string | null;
  readonly tap: string | null;
  /** The guest's own; null: Falcon does not know it. */
  readonly address: { readonly address: string; readonly prefix: number } | null;
}

export function addNic(
  { mac, model: wanted, bridge, tap, address }: NewNic,
  operator = unattended,
): ShapeEdit {
  return ({ config }) => {
    const vm = qemuVmOf(config);
    const cards = cardsOf(vm);
    const macs = cards.map((one) => one.mac);
    if (cards.length >= bounds.guestCardsMax)
      throw new FalconError('CHANGE_REFUSED', `a VM has at most ${bounds.guestCardsMax} NICs`);
    const bridged = config.nodes.some(({ bridges }) => bridges.length > 0);
    if (bridged && bridge === null)
      throw new FalconError('USAGE', "--bridge is missing: the hosts' bridge for the NIC");
    if (!bridged && bridge !== null)
      throw new FalconError('USAGE', "--bridge: this VM's hosts name no bridges");
    const isolated = config.nodes.some(({ netns }) => netns !== null);
    if (tap !== null && (bridged || isolated))
      throw new FalconError('USAGE', "--tap: Falcon makes this VM's taps itself");
    const card = {
      mac: mac ?? ['52:54:00', ...randomBytes(3).toString('hex').match(/../g)!].join(':'),
      tap:
        tap ??
        firstFree(
          isolated ? 'vm' : `vm${config.cluster.slice(-8)}-`,
          1,
          cards.map((one) => one.tap),
        ),
      ...address,
    };
    const pinned = pinnedHardware(vm);
    const counts = { nic: cards.length, disk: vm.disks.length };
    const hardware = vm.domain === undefined ? withNicSlot(pinned, counts) : pinned;
    const models = cards.map((_card, index) => hardware.nicModels[index] ?? 'virtio-net');
    const model = wanted ?? lastModelOf(vm) ?? models.at(-1)!;
    const next = parseConfig({
      ...config,
      vm: {
        ...vm,
        moreCards: [...vm.moreCards, card],
        hardware: { ...hardware, nicModels: [...models, model] },
        ...withAdded(vm, (domain) => newNicDevices(domain, macs, card.mac, model)),
      },
      nodes: config.nodes.map((node) =>
        node.bridges.length === 0 ? node : { ...node, bridges: [...node.bridges, bridge] },
      ),
    });
    reviewNames('NIC', vm, next, operator);
    return next;
  };
}

/** Of a VM with a domain's machine. Falcon adds no e1000 or rtl8139. */
function lastModelOf(vm: QemuVmConfig): NicModel | undefined {
  if (vm.domain === undefined) return undefined;
  const last = devicesOf(vm.domain, [cardsOf(vm).at(-1)!.mac]).find(isNic);
  return last?.['driver'] === 'e1000e' ? 'e1000e' : 'virtio-net';
}

/** The NICs behind it keep their PCI slots. */
export function removeNic(mac: string): ShapeEdit {
  return ({ config }) => {
    const vm = qemuVmOf(config);
    const macs = cardsOf(vm).map((card) => card.mac);
    const index = macs.indexOf(mac);
    if (index < 0) throw new FalconError('USAGE', `--mac must be one of: ${macs.join(', ')}`);
    if (index === 0) throw new FalconError('CHANGE_REFUSED', "the first NIC has the VM's address, and stays");
    const hardware = pinnedHardware(vm);
    const present = slotsOf(hardware);
    const before = macs.map((_mac, i) => present.get(`nic${i}`)!);
    const after = [...before.toSpliced(index, 1), before[index]!];
    const slots = { ...hardware.slots, ...Object.fromEntries(after.map((slot, i) => [`nic${i}`, slot])) };
    return parseConfig({
      ...config,
      vm: {
        ...vm,
        moreCards: vm.moreCards.toSpliced(index - 1, 1),
        hardware: { ...hardware, slots, nicModels: hardware.nicModels.toSpliced(index, 1) },
        ...(vm.domain && {
          domain: { ...vm.domain, added: vm.domain.added?.filter((one) => one['mac'] !== mac) },
        }),
      },
      nodes: config.nodes.map((node) => ({ ...node, bridges: node.bridges.toSpliced(index, 1) })),
    });
  };
}

function withAdded({ domain }: QemuVmConfig, more: (domain: DomainMachine) => Settings[]): object {
  return domain === undefined
    ? {}
    : { domain: { ...domain, added: [...(domain.added ?? []), ...more(domain)] } };
}

function firstFree(prefix: string, from: number, taken: readonly string[]): string {
  let number = from;
  while (taken.includes(`${prefix}${number}`)) number++;
  return `${prefix}${number}`;
}
