/** Whether a running VM can get a disk or NIC without a boot (src/engine/vm/hot-plug.ts). */
import { isDeepStrictEqual } from 'node:util';

import type { DomainMachine, Settings } from '../../lib/domain.js';
import { type Hardware, hotPlugPorts, isHotPluggable } from '../../lib/hardware.js';
import { pinnedHardware } from '../config/hardware-config.js';
import { cardsOf, type QemuVmConfig } from '../config/vm-config.js';

/** The device that `after` adds, like `disk1` or `nic2`; null: it differs in another way. */
export function addedDeviceOf(before: QemuVmConfig, after: QemuVmConfig): string | null {
  const [was, is] = [partsOf(before), partsOf(after)];
  if (isDeepStrictEqual(was, { ...is, disks: is.disks.slice(0, -1) }) && is.disks.length > 0)
    return `disk${was.disks.length}`;
  return isDeepStrictEqual(was, { ...is, macs: is.macs.slice(0, -1) }) ? `nic${was.macs.length}` : null;
}

function partsOf(vm: QemuVmConfig): { disks: string[]; macs: string[]; size: number[] } {
  const disks = vm.disks.map(({ name }) => name);
  return { disks, macs: cardsOf(vm).map(({ mac }) => mac), size: [vm.memoryMiB, vm.cpus] };
}

/** null: the VM `before` can become `after` while it runs. */
export function whyNotHotPluggable(before: QemuVmConfig, after: QemuVmConfig): string | null {
  const device = addedDeviceOf(before, after);
  if (device === null) return 'a running VM gets one disk or NIC at a time';
  const isDisk = device.startsWith('disk');
  if (isDisk && before.disks.length === 0) return 'a running VM cannot get its first disk';
  if (isDisk && !['virtio-blk', 'virtio-scsi'].includes(after.disks.at(-1)!.bus))
    return 'only a disk with --bus virtio-blk or virtio-scsi can be hot-plugged';
  const hasSlot =
    after.domain === undefined
      ? fitsHardware(pinnedHardware(before), pinnedHardware(after), device)
      : fitsDomain(after.domain, (after.domain.added ?? []).slice(before.domain?.added?.length ?? 0));
  return hasSlot ? null : 'the VM has no free slot that supports hot-plug';
}

/** A running machine cannot get another root port. */
function fitsHardware(before: Hardware, after: Hardware, device: string): boolean {
  const [had, has] = [before, after].map((hardware) => new Set(hotPlugPorts(hardware)));
  return isHotPluggable(after, device) && isDeepStrictEqual(had, has);
}

/** `added` is empty for a NIC that returns to its place among the domain's own devices. */
function fitsDomain(
  { devices, added: all = [], machine }: DomainMachine,
  added: readonly Settings[],
): boolean {
  const [device, ...more] = added;
  if (device === undefined || more.length > 0) return false;
  if (device['driver'] === 'scsi-hd') return true;
  const port = [...devices, ...all].find(({ id }) => id === device['bus']);
  return !isOff(machine['acpi']) && !isOff(port?.['hotplug']);
}

function isOff(flag: Settings[string] | undefined): boolean {
  return flag === false || flag === 'off';
}
