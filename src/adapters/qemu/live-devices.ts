/**
 * Changes the CD-ROM images and devices of a running QEMU. It is confined and unprivileged, so it gets each new
 * file as a descriptor. The guest's note (orphan.ts) records its devices for the next daemon.
 */
import { join } from 'node:path';

import { withImages } from '../../guest/media.js';
import type { DiskPlace } from '../../lib/disks.js';
import { FalconError, messageOf } from '../../lib/errors.js';
import { mediaOf } from '../../lib/hardware.js';
import { openFile } from '../../lib/open-file.js';
import type { DeviceState, DriveImage, GuestDevices } from '../../ports/guest.js';
import { resetIntents } from '../disks/write-intents.js';
import { addedDevice, drivesInOrder } from './added-devices.js';
import type { Machine } from './machine.js';
import { MediaCheck } from './media.js';
import { cdromNodeName, diskNode, isLimited } from './qemu-devices.js';
import type { QemuOptions } from './qemu-process.js';

/** In a note, for a drive whose change may not have finished. It equals no image. */
const changing = 'changing';

interface FdSet {
  readonly 'fdset-id': number;
  readonly fd: number;
}

export class LiveDevices implements GuestDevices {
  private readonly options: QemuOptions;
  private readonly running: () => Machine | null;
  private readonly files: MediaCheck;
  /** Of the next guest. */
  private next: DeviceState;

  constructor(options: QemuOptions, running: () => Machine | null) {
    this.options = options;
    this.running = running;
    this.files = new MediaCheck(options.mediaDirectory ?? '');
    const drives = (options.hardware?.cdroms ?? []).map(({ name, image }) => ({ name, image }));
    this.next = { drives, rescue: null, unplugged: [] };
  }

  get state(): DeviceState {
    return this.running()?.note.devices ?? this.next;
  }

  setRescue(rescue: string | null): void {
    if (rescue !== this.next.rescue) this.next = { ...this.next, rescue };
  }

  verifyImage(image: string): Promise<void> {
    return this.files.verify([image]);
  }

  /**
   * Checks the files of a QEMU that is about to start, and returns its drives. A drive whose image has not reached
   * this host stays empty until it has. `boots`: the guest can do without, unlike one that loads a checkpoint.
   * Errors: MEDIA_INVALID.
   */
  async beforeStart(boots: boolean): Promise<Pick<QemuOptions, 'hardware' | 'rescue'>> {
    const { hardware, domain, record, warn } = this.options;
    const { drives, rescue } = this.next;
    await this.files.verify(
      mediaOf({ kind: 'qemu', domain, hardware: hardware && { ...hardware, cdroms: [] } }),
    );
    if (rescue !== null) await this.verifyImage(rescue);
    for (const { name, image } of drives) {
      try {
        if (image !== null) await this.verifyImage(image);
      } catch (error) {
        if (record?.().hasMedia !== true) throw error;
        this.next = withDrive(this.next, { name, image: null });
        if (!boots) throw error;
        warn(`MEDIA_INVALID: ${name} stays empty: ${messageOf(error)}`);
      }
    }
    const cdroms = withImages(hardware?.cdroms ?? [], this.next.drives);
    return { hardware: hardware && { ...hardware, cdroms }, rescue };
  }

  /** Called for the guest that the last daemon has left. */
  inherit(machine: Machine): void {
    const settled = machine.note.devices.drives.filter(({ image }) => image !== changing);
    this.next = { ...this.next, drives: withImages(this.next.drives, settled) };
  }

  async changeMedium(drive: DriveImage): Promise<void> {
    this.next = withDrive(this.next, drive);
    const machine = this.running();
    if (machine === null) return;
    const { qmp } = machine;
    const id = await this.qomPathOf(machine, drive.name);
    const replace = async (): Promise<unknown> => {
      machine.record({ devices: withDrive(this.state, { ...drive, image: changing }) });
      // A guest locks the tray of a mounted disc.
      if (drive.image === null) return qmp.execute('eject', { id, force: true });
      const set = await addFile(machine, join(this.options.mediaDirectory ?? '', drive.image), 'r');
      const medium = { filename: pathOf(set), format: 'raw', 'read-only-mode': 'read-only' };
      return qmp
        .execute('blockdev-change-medium', { id, ...medium, force: true })
        .finally(() => qmp.execute('remove-fd', { 'fdset-id': set['fdset-id'] }));
    };
    await replace();
    // The image that QEMU was started with would otherwise stay open, and keep its space.
    const node = cdromNodeName(this.next.drives.findIndex(({ name }) => name === drive.name));
    if (await hasNode(machine, node)) await qmp.execute('blockdev-del', { 'node-name': node });
    if (this.running() === machine) machine.record({ devices: withDrive(this.state, drive) });
  }

  /**
   * For a guest that is being adopted. Returns whether it has this replica's disks and NICs, or lacks only the one
   * that the cluster record has added. It gets that one's back end then, which the guest does not notice.
   * Errors: QMP_FAILED, those of the file system.
   */
  async extend(machine: Machine, disks: readonly DiskPlace[]): Promise<boolean> {
    const { survival, record } = this.options;
    const { identity, diskBytes, limited } = machine.note;
    if (identity !== survival?.identity) {
      const device = survival?.earlier?.find((one) => one.identity === identity)?.device;
      if (device === undefined || record?.().isHotPlugged !== true) return false;
      const added = [...disks.keys()].slice(diskBytes.length);
      machine.record({
        identity: survival!.identity,
        diskBytes: [...diskBytes, ...added.map((at) => disks[at]!.bytes)],
        limited: [...limited, ...added.filter((at) => isLimited(disks[at]!))],
        devices: { ...this.state, unplugged: [...this.state.unplugged, device] },
      });
    }
    for (const device of this.state.unplugged) {
      const { kind, index } = addedDevice(this.options, device);
      if (kind === 'disk') await this.addDiskNode(machine, disks[index]!, index);
      else await this.addNetdev(machine, device);
    }
    return true;
  }

  async plug(): Promise<void> {
    const machine = this.running();
    if (machine === null) return;
    const children = (await machine.qmp.execute('qom-list', { path: '/machine/peripheral' })) as {
      readonly name: string;
    }[];
    const wanted = this.state.unplugged.flatMap((device) => addedDevice(this.options, device).frontends);
    for (const frontend of wanted)
      if (!children.some(({ name }) => name === frontend['id']))
        await machine.qmp.execute('device_add', frontend);
    if (this.running() === machine) machine.record({ devices: { ...this.state, unplugged: [] } });
  }

  /** Whether the guest has given a hot-plugged device its addresses; null: that cannot be seen. Errors: QMP_FAILED. */
  async isUsed(device: string): Promise<boolean | null> {
    const [frontend] = addedDevice(this.options, device).frontends;
    const buses = ((await this.running()?.qmp.execute('query-pci')) ?? []) as PciBus[];
    const found = buses.flatMap(devicesOn).find((one) => one.qdev_id === frontend?.['id']);
    return found?.regions.some(({ address }) => address >= 0) ?? null;
  }

  private async addDiskNode(machine: Machine, disk: DiskPlace, index: number): Promise<void> {
    const { intents } = this.options;
    const { qmp } = machine;
    if (!(await hasNode(machine, disk.name)))
      await qmp.execute('blockdev-add', diskNode(disk, pathOf(await addFile(machine, disk.path, 'r+'))));
    const path = intents?.paths[index];
    if (intents === undefined || path === undefined) return;
    // Nothing has written to the disk yet.
    resetIntents(path);
    const { fd } = await addFile(machine, path, 'r+');
    await qmp
      .execute('falcon-write-intents', { node: disk.name, fd, 'term-ms': intents.termMs })
      .catch((error: unknown) => {
        // An earlier attempt has given QEMU the same file.
        if (!(error instanceof FalconError) || error.code !== 'GUEST_WRONG_STATE') throw error;
      });
  }

  private async addNetdev(machine: Machine, device: string): Promise<void> {
    const { qmp } = machine;
    const { index, netdev } = addedDevice(this.options, device);
    const { ports } = (await qmp.execute('query-falcon')) as { readonly ports: readonly unknown[] };
    if (ports.length > index) return;
    await machine.executeWith(this.options.tapFds[index]!, 'getfd', { fdname: device });
    await qmp.execute('netdev_add', { ...netdev, fd: device });
  }

  /** Drives have no ids, since those of a running guest could not get any. QEMU lists them as they were created. */
  private async qomPathOf({ qmp }: Machine, name: string): Promise<string> {
    const all = (await qmp.execute('query-block')) as {
      readonly removable: boolean;
      readonly qdev?: string;
    }[];
    const path = all.filter(({ removable }) => removable)[drivesInOrder(this.options).indexOf(name)]?.qdev;
    if (path === undefined) throw new FalconError('QMP_FAILED', `QEMU has no drive ${name}`);
    return path;
  }
}

interface PciBus {
  readonly devices?: readonly PciDevice[];
}

interface PciDevice {
  readonly qdev_id: string;
  /** -1: not mapped. */
  readonly regions: readonly { readonly address: number }[];
  readonly pci_bridge?: PciBus;
}

function devicesOn({ devices = [] }: PciBus): PciDevice[] {
  return devices.flatMap((device) => [device, ...devicesOn(device.pci_bridge ?? {})]);
}

function withDrive(state: DeviceState, drive: DriveImage): DeviceState {
  return { ...state, drives: withImages(state.drives, [drive]) };
}

async function addFile(machine: Machine, path: string, flags: 'r' | 'r+'): Promise<FdSet> {
  using file = openFile(path, flags);
  return (await machine.executeWith(file.fd, 'add-fd', {})) as FdSet;
}

function pathOf(set: FdSet): string {
  return `/dev/fdset/${set['fdset-id']}`;
}

async function hasNode({ qmp }: Machine, name: string): Promise<boolean> {
  const nodes = await qmp.execute('query-named-block-nodes', { flat: true });
  return (nodes as { readonly 'node-name': string }[]).some((node) => node['node-name'] === name);
}
