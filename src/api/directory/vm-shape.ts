/** The part of the configuration that changes through the log: memory, vCPUs, disks and NICs (src/guest/shape.ts). */
import { createHash } from 'node:crypto';

import * as z from 'zod';

import type { Shape, ShapeOrder } from '../../guest/shape.js';
import { bounds } from '../../lib/bounds.js';
import type { DomainMachine, Settings } from '../../lib/domain.js';
import { FalconError } from '../../lib/errors.js';
import { type Hardware, slotsOf } from '../../lib/hardware.js';
import { type ClusterPlace, diskPlaces } from './cluster.js';
import { type ClusterConfig, type NodeConfig, parseConfig } from '../config/config.js';
import { cardsOf, type QemuVmConfig } from '../config/vm-config.js';

export type { Shape, ShapeOrder };

type NodeDevices = Pick<NodeConfig, 'disks' | 'bridges'>;

export interface ShapeSpec extends Pick<
  QemuVmConfig,
  'memoryMiB' | 'cpus' | 'disks' | 'removedDisks' | 'moreCards'
> {
  readonly hardware: Pick<Hardware, 'slots' | 'nicModels'> | null;
  readonly added?: DomainMachine['added'];
  /** For a member that lacks a disk in it, since a revert may bring a removed disk back. */
  readonly bootOrder?: Hardware['bootOrder'];
  /** By name, the nodes that have paths or bridges of their own. */
  readonly nodes: Readonly<Record<string, NodeDevices>>;
}

/** What `falcon status` shows of a change that waits for the next boot. */
export interface PendingChange {
  readonly shape: Shape;
  /** One for each difference, like `memory 256 MiB -> 512 MiB`. */
  readonly changes: readonly string[];
}

export interface ShapeStatus {
  /** Of the shape that the replica runs with. */
  readonly id: string;
  /** Of the shapes that the log has replaced. */
  readonly earlier: readonly string[];
  readonly pending: PendingChange | null;
}

export const shapeSchema = z.strictObject({ id: z.string(), spec: z.string().max(bounds.shapeMaxBytes) });

/** Errors: CHANGE_REFUSED. */
export function qemuVmOf({ vm, cluster }: ClusterConfig): QemuVmConfig {
  if (vm.kind !== 'qemu') throw new FalconError('CHANGE_REFUSED', `${cluster} has no virtual hardware`);
  return vm;
}

/** Disk sizes are no part of the id: they grow while the VM runs. Errors: CHANGE_REFUSED. */
export function shapeOf(config: ClusterConfig): Shape {
  const { memoryMiB, cpus, disks, removedDisks, moreCards, hardware, domain } = qemuVmOf(config);
  const own = config.nodes.filter((node) => node.disks.length + node.bridges.length > 0);
  const spec: ShapeSpec = {
    ...{ memoryMiB, cpus, disks, removedDisks, moreCards, added: domain?.added },
    hardware: hardware === undefined ? null : { slots: hardware.slots, nicModels: hardware.nicModels },
    ...(hardware !== undefined && hardware.bootOrder.length > 0 && { bootOrder: hardware.bootOrder }),
    nodes: Object.fromEntries(own.map((node) => [node.name, { disks: node.disks, bridges: node.bridges }])),
  };
  const visible = [
    [memoryMiB, cpus],
    disks.map(({ name, bus, serial }) => [name, bus, serial]),
    moreCards.map(({ mac, address }) => [mac, address]),
    hardware && [[...slotsOf(hardware)].map(String).sort(), hardware.nicModels],
    ...(domain?.added === undefined ? [] : [domain.added]),
  ];
  const id = createHash('sha256').update(JSON.stringify(visible)).digest('hex').slice(0, 12);
  return { id, spec: JSON.stringify(spec) };
}

/** The configuration with that shape. Devices that exist keep their size, path, tap and bridge. Errors: CONFIG_INVALID, CHANGE_REFUSED. */
export function withShape(place: ClusterPlace, shape: Shape): ClusterConfig {
  const { config } = place;
  const vm = qemuVmOf(config);
  const spec = JSON.parse(shape.spec) as ShapeSpec;
  const { bootOrder } = spec;
  const gainsBootDisk = addedDisks(vm, shape).some(({ name }) => bootOrder?.includes(name));
  // A disk of the domain that was removed returns among the added devices.
  const isAdded = ({ drive }: Settings): boolean =>
    drive !== undefined && spec.added?.some((one) => one['drive'] === drive) === true;
  const next = {
    ...vm,
    memoryMiB: spec.memoryMiB,
    cpus: spec.cpus,
    disks: spec.disks.map((disk) => vm.disks.find(({ name }) => name === disk.name) ?? disk),
    removedDisks: spec.removedDisks,
    moreCards: spec.moreCards.map((card) => ({
      ...card,
      tap: vm.moreCards.find(({ mac }) => mac === card.mac)?.tap ?? card.tap,
    })),
    hardware:
      spec.hardware === null
        ? undefined
        : { ...vm.hardware, ...spec.hardware, ...(gainsBootDisk && { bootOrder }) },
    ...(vm.domain && {
      domain: { ...vm.domain, devices: vm.domain.devices.filter((one) => !isAdded(one)), added: spec.added },
    }),
  };
  const nodes = config.nodes.map((node) => ({
    ...node,
    disks: diskPathsOf(place, node, spec),
    bridges: bridgesOf(vm, node, spec),
  }));
  return parseConfig({ ...config, vm: withoutDrives(next, droppedDisks(vm, spec)), nodes });
}

/** Without the boot order's entries and the domain's devices for these disks. */
export function withoutDrives<
  Vm extends { readonly hardware?: Partial<Hardware> | undefined } & Pick<QemuVmConfig, 'domain'>,
>(vm: Vm, names: readonly string[]): Vm {
  if (names.length === 0) return vm;
  const { hardware, domain } = vm;
  const stays = ({ drive }: Settings): boolean => !names.some((name) => name === drive);
  return {
    ...vm,
    hardware: hardware && {
      ...hardware,
      bootOrder: hardware.bootOrder?.filter((name) => !names.includes(name)),
    },
    domain: domain && {
      ...domain,
      devices: domain.devices.filter(stays),
      added: domain.added?.filter(stays),
    },
  };
}

function droppedDisks(before: QemuVmConfig, after: ShapeSpec): string[] {
  return before.disks
    .map(({ name }) => name)
    .filter((name) => !after.disks.some((disk) => disk.name === name));
}

export function addedDisks(before: QemuVmConfig, shape: Shape): QemuVmConfig['disks'] {
  const { disks } = JSON.parse(shape.spec) as ShapeSpec;
  return disks.filter(({ name }) => !before.disks.some((disk) => disk.name === name));
}

/** A node names all of its disks or none. */
function diskPathsOf({ directory, config }: ClusterPlace, node: NodeConfig, spec: ShapeSpec): string[] {
  const vm = qemuVmOf(config);
  const named = spec.disks.map(({ name }, index) => {
    const before = vm.disks.findIndex((disk) => disk.name === name);
    return before < 0 ? spec.nodes[node.name]?.disks[index] : node.disks[before];
  });
  if (named.every((path) => path === undefined)) return [];
  const grown = { ...config, vm: { ...vm, disks: spec.disks } };
  const defaults = diskPlaces({ directory, config: grown }, { ...node, vm: true, disks: [] });
  return named.map((path, index) => path ?? defaults[index]!.path);
}

/** A member that joined after the change was made has the bridges of the others. */
function bridgesOf(vm: QemuVmConfig, node: NodeConfig, spec: ShapeSpec): (string | undefined)[] {
  if (node.bridges.length === 0) return [];
  const given = spec.nodes[node.name] ?? Object.values(spec.nodes).find(({ bridges }) => bridges.length > 0);
  const before = cardsOf(vm).map(({ mac }) => mac);
  return [vm, ...spec.moreCards].map(
    ({ mac }, index) => node.bridges[before.indexOf(mac)] ?? given?.bridges[index],
  );
}

export function describeChanges(before: QemuVmConfig, shape: Shape): string[] {
  const after = JSON.parse(shape.spec) as ShapeSpec;
  const nicsBeyond = (one: ShapeSpec | QemuVmConfig, other: ShapeSpec | QemuVmConfig): string[] =>
    one.moreCards.map(({ mac }) => mac).filter((mac) => !other.moreCards.some((card) => card.mac === mac));
  return [
    ...(after.memoryMiB === before.memoryMiB
      ? []
      : [`memory ${before.memoryMiB} MiB -> ${after.memoryMiB} MiB`]),
    ...(after.cpus === before.cpus ? [] : [`vCPUs ${before.cpus} -> ${after.cpus}`]),
    ...droppedDisks(before, after).map((name) => `remove disk ${name}`),
    ...addedDisks(before, shape).map(({ name, sizeMiB }) => `add disk ${name} (${sizeMiB} MiB)`),
    ...nicsBeyond(before, after).map((mac) => `remove NIC ${mac}`),
    ...nicsBeyond(after, before).map((mac) => `add NIC ${mac}`),
  ];
}
