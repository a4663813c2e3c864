/** The `vm` section of a VM that keeps the machine of its source (src/lib/domain.ts). */
import { newHardware } from '../../api/config/hardware-config.js';
import type { SourceVm } from '../../import/source-vm.js';
import { diskBuses } from '../../lib/disks.js';
import { type DomainMachine, isDisplay } from '../../lib/domain.js';
import type { Hardware } from '../../lib/hardware.js';
import { tpmDisk } from '../../lib/tpm-state.js';

/** The machine's devices name the drives `disk0`, `cdrom0` and so on, in the source's order. `files`: its CD-ROM drives and its flash. */
export function foreignVm(
  source: SourceVm,
  domain: DomainMachine,
  sizesMiB: readonly number[],
  files: Partial<Hardware>,
): object {
  const { directKernel, firmware, memoryMiB, cpus, onPoweroff, mtu, uuid, rtc, nics } = source;
  const disks = source.disks.map((disk, index) => ({
    ...{ name: `disk${index}`, sizeMiB: sizesMiB[index] },
    bus: diskBuses.find((bus) => bus === disk.bus) ?? 'sata',
  }));
  return {
    kind: 'qemu',
    ...(directKernel === null ? { firmware } : { firmware: 'kernel', ...directKernel }),
    ...{ memoryMiB, cpus, onPoweroff, mtu, domain },
    mac: nics[0]?.mac,
    moreCards: nics.slice(1).map(({ mac }, index) => ({ mac, tap: `vm${index + 1}` })),
    disks: source.tpm === null ? disks : [...disks, tpmDisk],
    // The guest configures its own network.
    moreAddresses: null,
    offloads: true,
    hardware: newHardware('bios', {
      machine: domain.machineType.includes('q35') ? 'q35' : 'i440fx',
      display: domain.devices.some(isDisplay) ? 'vga' : 'none',
      rng: domain.devices.some(({ driver }) => driver === 'virtio-rng-pci'),
      // Only virtio has offloads.
      nicModels: nics.map(({ model }) => (model === 'virtio' ? 'virtio-net' : 'e1000e')),
      ...{ uuid, rtc, ...files },
    }),
  };
}
