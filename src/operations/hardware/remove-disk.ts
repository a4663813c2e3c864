/** `falcon disk remove`: detaches a disk at the VM's next boot. Its images stay where they are on every host. */
import { parseConfig } from '../../api/config/config.js';
import { pinnedHardware } from '../../api/config/hardware-config.js';
import type { QemuVmConfig } from '../../api/config/vm-config.js';
import { diskPlaces } from '../../api/directory/cluster.js';
import { qemuVmOf, withoutDrives } from '../../api/directory/vm-shape.js';
import { bounds } from '../../lib/bounds.js';
import { isTpm } from '../../lib/disks.js';
import { FalconError } from '../../lib/errors.js';
import { type Hardware, slotsOf } from '../../lib/hardware.js';
import type { Output } from '../output.js';
import { reshapeVm } from './reshape.js';
import type { ShapeEdit } from './shape-edits.js';

/** Errors: USAGE, CHANGE_REFUSED, those of reshapeVm. */
export async function removeDiskAtBoot(directory: string, name: string, output: Output): Promise<void> {
  let images: string[] = [];
  const edit: ShapeEdit = (place) => {
    images = place.config.nodes.flatMap((node) =>
      diskPlaces(place, node).flatMap((disk) => (disk.name === name ? [`${node.name}: ${disk.path}`] : [])),
    );
    return removeDisk(name)(place);
  };
  await reshapeVm(directory, edit, output);
  output.out(`the data of ${name} is kept until you delete it, after that boot:`);
  for (const image of images) output.out(`  ${image}`);
}

export function removeDisk(name: string): ShapeEdit {
  return ({ config }) => {
    const vm = qemuVmOf(config);
    const index = vm.disks.findIndex((disk) => disk.name === name && !isTpm(disk));
    if (index < 0) {
      const names = vm.disks.filter((disk) => !isTpm(disk)).map((disk) => disk.name);
      throw new FalconError(
        'USAGE',
        `--disk must be one of: ${names.join(', ') || 'none, the VM has no disks'}`,
      );
    }
    const objection = objectionTo(vm, name);
    if (objection !== null) throw new FalconError('CHANGE_REFUSED', `${name} ${objection}`);
    const next = {
      ...vm,
      disks: vm.disks.toSpliced(index, 1),
      removedDisks: [...(vm.removedDisks ?? []), name].slice(-bounds.removedDisksMax),
      hardware: vm.domain === undefined ? withSlotsKept(pinnedHardware(vm), index) : vm.hardware,
    };
    const nodes = config.nodes.map((node) => ({ ...node, disks: node.disks.toSpliced(index, 1) }));
    return parseConfig({ ...config, vm: withoutDrives(next, [name]), nodes });
  };
}

/** Why the disk must stay, to follow its name; null: it may be removed. */
function objectionTo({ disks, firmware, hardware, domain }: QemuVmConfig, name: string): string | null {
  // The journal of all disks is named after the first.
  if (disks[0]!.name === name) return "is the VM's first disk, which cannot be removed";
  const devices = (domain?.devices ?? []).filter(({ drive }) => disks.some((disk) => disk.name === drive));
  const [first] = devices
    .filter(({ bootindex }) => bootindex !== undefined)
    .sort((one, other) => Number(one['bootindex']) - Number(other['bootindex']));
  const boots =
    hardware?.bootOrder.find((one) => disks.some((disk) => disk.name === one)) ?? first?.['drive'];
  if (firmware !== 'kernel' && boots === name) return 'is the disk that the VM boots from';
  const isFunctionZero = devices.some(
    ({ drive, multifunction }) => drive === name && [true, 'on'].includes(multifunction as string),
  );
  return isFunctionZero ? 'is the first function of a PCI slot that other devices share' : null;
}

/** Slots go by a disk's index. The freed one goes to the last index, so that the other disks keep theirs. */
function withSlotsKept(hardware: Hardware, index: number): Hardware {
  const present = slotsOf(hardware);
  const before = Array.from({ length: bounds.guestDisksMax }, (_, at) => present.get(`disk${at}`)!);
  const after = [...before.toSpliced(index, 1), before[index]!];
  const slots = Object.fromEntries(after.map((slot, at) => [`disk${at}`, slot]));
  return { ...hardware, slots: { ...hardware.slots, ...slots } };
}
