/**
 * The disks that a cluster gets with a point: the point's own set, each at the largest size that it has had. The plan is
 * a change of the cluster record, so a member that is away follows it as it would follow `falcon disk add` or `resize`.
 */
import type { ClusterConfig } from '../../api/config/config.js';
import { pinnedHardware } from '../../api/config/hardware-config.js';
import type { DiskConfig, QemuVmConfig } from '../../api/config/vm-config.js';
import type { ClusterPlace } from '../../api/directory/cluster.js';
import { withDiskSizes } from '../../api/directory/disk-layout.js';
import {
  describeChanges,
  qemuVmOf,
  shapeOf,
  type ShapeSpec,
  withShape,
} from '../../api/directory/vm-shape.js';
import type { DiskLayout } from '../../guest/record.js';
import { isLaterOrder, orderOf, pendingShape, type Shape, type ShapeOrder } from '../../guest/shape.js';
import type { MemberState } from '../../hosts/disk-session.js';
import { onReplicas, type OpenCluster } from '../../hosts/open-cluster.js';
import { bounds } from '../../lib/bounds.js';
import { isTpm } from '../../lib/disks.js';
import type { DomainMachine, Settings } from '../../lib/domain.js';
import { newDiskDevices } from '../hardware/domain-devices.js';
import { withDiskSlotsOf } from '../hardware/slot-choice.js';
import { type Member, onEach } from './members.js';

export interface MemberLayout extends Pick<MemberState, 'layout' | 'pastView'> {
  readonly config: ClusterConfig;
}

export interface DiskPlan {
  /** The VM as the member with the latest shape has it now. */
  readonly present: ClusterPlace;
  readonly disks: readonly DiskConfig[];
  /** It has a shape only if a member needs one. */
  readonly layout: DiskLayout;
  /** The names of the disks that the VM gains, and of those that it loses. */
  readonly added: readonly string[];
  readonly removed: readonly string[];
  /** The pending changes of disks, which are cancelled. */
  readonly cancelled: readonly string[];
}

export const namesOf = ({ disks }: Pick<QemuVmConfig, 'disks'>): string[] => disks.map(({ name }) => name);

/** As they are now: a boot may have changed them since the sessions were opened. Errors: those of DiskLink. */
export function readLayouts(place: OpenCluster, members: readonly Member[]): Promise<MemberLayout[]> {
  return onEach(members, async ({ name, link }) => ({
    ...(await link.call('open')),
    config: await place.host(name).config(),
  }));
}

/** `saved`: the point's VM. Errors: CONFIG_INVALID, CHANGE_REFUSED. */
export function planDisks(
  place: OpenCluster,
  members: readonly MemberLayout[],
  saved: QemuVmConfig,
): DiskPlan {
  const { config, layout } = latestOf(members);
  const present = onReplicas(place, config);
  const known = members.flatMap((one) => [...qemuVmOf(one.config).disks, ...one.layout.disks]);
  const sizes = saved.disks.map(({ name, sizeMiB }) => ({
    name,
    sizeMiB: Math.max(sizeMiB, ...known.flatMap((disk) => (disk.name === name ? disk.sizeMiB : []))),
  }));
  const next = withDiskSizes(withDisksOf(present, saved), sizes);
  const [before, after, current] = [qemuVmOf(config), qemuVmOf(next), shapeOf(next)];
  const pending = pendingShape(layout.shape, shapeOf(config).id);
  const kept = pending && pendingAfter(present, pending, after);
  const ids = [...members.map((one) => shapeOf(one.config).id), layout.shape?.current.id ?? current.id];
  const isNew = kept !== pending || ids.some((id) => id !== current.id);
  return {
    present,
    disks: after.disks,
    layout: { disks: sizes, ...(isNew && { shape: orderAfter(members, current, kept) }) },
    added: namesOf(after).filter((name) => !namesOf(before).includes(name)),
    removed: namesOf(before).filter((name) => !namesOf(after).includes(name)),
    cancelled: (pending === null ? [] : describeChanges(before, pending)).filter((one) =>
      one.includes(' disk '),
    ),
  };
}

/** The layout that makes all other members follow `leader`, one of `members`. */
export function layoutOf(leader: MemberLayout, members: readonly MemberLayout[]): DiskLayout {
  const current = shapeOf(leader.config);
  return {
    disks: qemuVmOf(leader.config).disks.map(({ name, sizeMiB }) => ({ name, sizeMiB })),
    shape: orderAfter(members, current, pendingShape(leader.layout.shape, current.id)),
  };
}

function latestOf(members: readonly MemberLayout[]): MemberLayout {
  return members.reduce((latest, one) =>
    isLaterOrder(one.layout.shape, latest.layout.shape) ? one : latest,
  );
}

/**
 * Later than the orders of all past primaries, and earlier than those of the next. The count is a time, since two updates
 * of a standby may reach no common member.
 */
function orderAfter(members: readonly MemberLayout[], current: Shape, next: Shape | null): ShapeOrder {
  const { config, layout } = latestOf(members);
  const view = Math.max(...members.map(({ pastView }) => pastView));
  const count = Math.max(Date.now(), (layout.shape?.count ?? 0) + 1);
  const present = { ...orderOf(layout.shape, shapeOf(config), null), view, count };
  return { ...orderOf(present, current, next), view, count };
}

/** What stays pending for a VM that gets the disks of `vm`. Returns `pending` itself if that is all of it. */
function pendingAfter(present: ClusterPlace, pending: Shape, vm: QemuVmConfig): Shape | null {
  const config = withShape(present, pending);
  if ([present.config, config].every((one) => hasDisksOf(qemuVmOf(one), vm))) return pending;
  const next = withDisksOf({ ...present, config }, vm);
  const shape = shapeOf({ ...next, vm: { ...qemuVmOf(next), removedDisks: vm.removedDisks } });
  return describeChanges(vm, shape).length === 0 ? null : shape;
}

function hasDisksOf(vm: QemuVmConfig, other: QemuVmConfig): boolean {
  return namesOf(vm).join() === namesOf(other).join();
}

/** A disk that the VM gains is an image in each host's own folder. */
function withDisksOf(place: ClusterPlace, saved: QemuVmConfig): ClusterConfig {
  const vm = qemuVmOf(place.config);
  if (hasDisksOf(vm, saved)) return place.config;
  const [names, hardware] = [namesOf(saved), pinnedHardware(vm)];
  const removed = [...(vm.removedDisks ?? []), ...namesOf(vm)].filter((name) => !names.includes(name));
  const drives = [...names, ...hardware.cdroms.map(({ name }) => name)];
  const { slots } = withDiskSlotsOf(hardware, pinnedHardware(saved), saved.disks, vm.moreCards.length + 1);
  const spec: ShapeSpec = {
    ...(JSON.parse(shapeOf(place.config).spec) as ShapeSpec),
    disks: saved.disks,
    removedDisks: removed.length === 0 ? undefined : removed.slice(-bounds.removedDisksMax),
    hardware: { slots, nicModels: hardware.nicModels },
    bootOrder: saved.hardware?.bootOrder.filter((name) => drives.includes(name)) ?? [],
    added: vm.domain && addedDevices(vm.domain, namesOf(vm), saved),
    nodes: {},
  };
  return withShape(place, { id: '', spec: JSON.stringify(spec) });
}

/** For a VM with a domain's machine and the disks `names`. A disk returns to its place if that exists and is free. */
function addedDevices(domain: DomainMachine, names: readonly string[], saved: QemuVmConfig): Settings[] {
  const allOf = (one?: DomainMachine): Settings[] => [...(one?.devices ?? []), ...(one?.added ?? [])];
  const stays = ({ drive }: Settings): boolean =>
    !names.some((name) => name === drive) || saved.disks.some(({ name }) => name === drive);
  const placeOf = (device: Settings): string =>
    String(['bus', 'addr', 'unit', 'scsi-id', 'lun'].map((key) => device[key] ?? 0));
  const added = (domain.added ?? []).filter(stays);
  for (const disk of saved.disks.filter((one) => !names.includes(one.name) && !isTpm(one))) {
    const machine = { ...domain, devices: domain.devices.filter(stays), added };
    const device = allOf(saved.domain).find(({ drive }) => drive === disk.name);
    const isParent = ({ id }: Settings): boolean => `${device?.['bus']}.`.startsWith(`${id}.`);
    const fits =
      device !== undefined &&
      allOf(saved.domain).some(isParent) === allOf(machine).some(isParent) &&
      !allOf(machine).some((other) => placeOf(other) === placeOf(device));
    added.push(...(fits ? [device] : newDiskDevices(machine, disk)));
  }
  return added;
}
