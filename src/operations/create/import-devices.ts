/** Maps the devices of an imported VM onto those that Falcon has, and notes each difference. */
import { randomBytes } from 'node:crypto';

import { machineTypeOf } from '../../adapters/qemu/qemu-arguments.js';
import { newHardware } from '../../api/config/hardware-config.js';
import type { DiskConfig } from '../../api/config/vm-config.js';
import type { Differences } from '../../import/differences.js';
import type { SourceDisk, SourceNic, SourceVm } from '../../import/source-vm.js';
import { bounds } from '../../lib/bounds.js';
import { diskBuses } from '../../lib/disks.js';
import { type Chipset, type Hardware, type NicModel, usableSlots } from '../../lib/hardware.js';

/** The operator's choices override the source; null: as the source has it. */
export interface DeviceChoices {
  readonly machine: Chipset | null;
  readonly diskBus: DiskConfig['bus'] | null;
  readonly nicModel: NicModel | null;
  /** Of the first NIC. */
  readonly mac: string | null;
}

export interface FittedNics extends Pick<Hardware, 'nicModels' | 'slots'> {
  /** null: the cluster's default. */
  readonly mac: string | null;
  readonly moreCards: readonly { readonly mac: string; readonly tap: string }[];
}

export function fitMachine({ machine }: SourceVm, choices: DeviceChoices, differences: Differences): Chipset {
  if (choices.machine !== null) return choices.machine;
  const chipset = machine?.includes('q35') === true ? 'q35' : 'i440fx';
  const type = machineTypeOf(newHardware('bios', { machine: chipset }));
  if (machine !== null && !['pc', 'q35', type].includes(machine))
    differences.changed(`machine type ${machine} becomes ${type}`);
  return chipset;
}

/** A bus that Falcon lacks becomes SATA: every system has the driver, and the disk stays `sdX`. */
export function fitDisk(
  disk: SourceDisk,
  choices: DeviceChoices,
  differences: Differences,
): Pick<DiskConfig, 'bus' | 'serial'> {
  const own = diskBuses.find((bus) => bus === disk.bus);
  if (own === undefined && choices.diskBus === null)
    differences.changed(`disk ${disk.name}: ${disk.bus} becomes SATA (--disk-bus chooses another)`);
  const bus = choices.diskBus ?? own ?? 'sata';
  const hasSerial = disk.serial !== null && disk.serial !== '';
  // The identifier has the bus and the serial. The old hypervisor has made one up for all but virtio-blk.
  if (hasSerial ? bus !== disk.bus : disk.bus !== 'virtio-blk')
    differences.changed(
      `disk ${disk.name} gets another identifier in /dev/disk/by-id; mounts by UUID or label are not affected`,
    );
  if (!hasSerial) return { bus };
  const serial = disk.serial.replaceAll(/[^\x20-\x7e]/g, '_').slice(0, bounds.diskSerialMaxChars);
  if (serial !== disk.serial)
    differences.changed(`disk ${disk.name}: serial ${disk.serial} becomes ${serial}`);
  return { bus, serial };
}

export function fitNics(
  source: SourceVm,
  machine: Chipset,
  choices: DeviceChoices,
  differences: Differences,
): FittedNics {
  const nics = source.nics.slice(0, bounds.guestCardsMax);
  if (source.nics.length > nics.length) differences.lost('nic', `all NICs after the first ${nics.length}`);
  if (nics.length === 0) differences.changed('the VM gets a NIC, though its source has none');
  const slots: Record<string, number> = {};
  for (const [index, nic] of nics.entries()) {
    const slot = slotOf(nic, machine);
    if (slot !== null && !Object.values(slots).includes(slot)) slots[`nic${index}`] = slot;
    else if (nic.pci !== null)
      differences.changed(`NIC ${index + 1} moves to another PCI address, so the guest may rename it`);
  }
  const nicModels = nics.map((nic, index) => choices.nicModel ?? fitNicModel(nic, index, differences));
  return {
    nicModels: nicModels.length === 0 && choices.nicModel !== null ? [choices.nicModel] : nicModels,
    slots,
    mac: choices.mac ?? nics[0]?.mac ?? null,
    moreCards: nics.slice(1).map(({ mac }, index) => ({ mac: mac ?? randomMac(), tap: `vm${index + 1}` })),
  };
}

function fitNicModel({ model }: SourceNic, index: number, differences: Differences): NicModel {
  if (model === 'virtio') return 'virtio-net';
  if (model !== 'e1000e')
    differences.changed(`NIC ${index + 1}: ${model} becomes e1000e (--nic-model chooses another)`);
  return 'e1000e';
}

/** The slot that keeps the NIC's name in Linux: `ens3` is slot 3 on i440fx, and `enp1s0` is bus 1 on q35. */
function slotOf({ pci }: SourceNic, machine: Chipset): number | null {
  if (pci === null || pci.function !== 0) return null;
  const [slot, mustBeZero] = machine === 'q35' ? [pci.bus, pci.slot] : [pci.slot, pci.bus];
  return mustBeZero === 0 && usableSlots(machine, 'nic0').includes(slot) ? slot : null;
}

/** In QEMU's range. */
export function randomMac(): string {
  return `52:54:00${randomBytes(3).toString('hex').replaceAll(/../g, ':$&')}`;
}
