/** A disk of the VM grows while the VM runs: each member checks that it has room, then the new size goes through the log. */
import { checkRoom } from '../../adapters/disks/disk-files.js';
import type { QemuGuest } from '../../adapters/qemu/qemu.js';
import type { AdminParams, AdminResult } from '../../api/admin/admin-requests.js';
import { type Cluster, diskPlaces, loadConfig } from '../../api/directory/cluster.js';
import { type ClusterConfig, type NodeConfig, parseConfig } from '../../api/config/config.js';
import type { ReplicaEngine } from '../../engine/replica.js';
import { bounds } from '../../lib/bounds.js';
import { FalconError } from '../../lib/errors.js';
import { waitUntil } from '../../lib/time.js';
import { withDiskSizes } from '../../api/directory/disk-layout.js';
import { demandDone } from '../state/cluster-record.js';
import type { RunningConfig } from '../state/running-config.js';

export interface DiskGrowthPorts {
  readonly cluster: Cluster;
  readonly running: RunningConfig;
  readonly node: NodeConfig;
  readonly engine: ReplicaEngine;
  /** null: no guest runs here. */
  readonly qemu: Pick<QemuGuest, 'canGrow'> | null;
}

/** `step`: `room`, then `commit`; or `size` for this member alone. Errors: DISK_FAILED, CONFIG_INVALID. */
export async function growDisk(
  ports: DiskGrowthPorts,
  { disk, sizeMiB, step }: AdminParams<'grow-disk'>,
): Promise<AdminResult<'grow-disk'>> {
  const { cluster, node, engine } = ports;
  const config = grownConfig(loadConfig(cluster.directory), disk, sizeMiB);
  const place = diskPlaces({ directory: cluster.directory, config }, node).find(({ name }) => name === disk);
  if (place !== undefined) checkRoom(place);
  if (ports.qemu?.canGrow(disk) === false)
    throw new FalconError(
      'DISK_FAILED',
      `${node.name}'s storage for ${disk} was already larger when its guest started, so the disk cannot grow online: falcon down, set vm.disks[].sizeMiB in falcon.json, falcon up`,
    );
  // Nothing has been changed so far, on any host.
  if (step === 'room') return { sizeMiB };
  const { record } = engine.vm;
  const { machine } = engine.vm.admin;
  if (step === 'commit') {
    if (engine.role !== 'primary') throw new FalconError('NOT_PRIMARY', 'this node is not the primary');
    demandDone(
      await record.commit({ disks: [{ name: disk, sizeMiB }] }, engine.core.status.view),
      'CHANGE_REFUSED',
    );
  } else machine.growAlone(disk, sizeMiB);
  const grown = (): Promise<boolean> => Promise.resolve(machine.has(disk, sizeMiB));
  if (!(await waitUntil(grown, { timeoutMs: bounds.adminTransferMs, everyMs: bounds.tickMs })))
    throw new FalconError('DISK_FAILED', machine.failure ?? `${node.name} is in a resync; try again later`);
  if (step !== 'commit') await ports.running.change((before) => grownConfig(before, disk, sizeMiB));
  return { sizeMiB };
}

/** Errors: DISK_FAILED if it would shrink, or is none; CONFIG_INVALID. */
export function grownConfig(config: ClusterConfig, name: string, sizeMiB: number): ClusterConfig {
  const { vm } = config;
  const before = vm.kind === 'qemu' ? vm.disks.find((disk) => disk.name === name) : undefined;
  if (vm.kind !== 'qemu' || before === undefined) throw new FalconError('DISK_FAILED', `there is no ${name}`);
  if (sizeMiB < before.sizeMiB)
    throw new FalconError('DISK_FAILED', `${name} has ${before.sizeMiB} MiB, and cannot shrink`);
  return parseConfig(withDiskSizes(config, [{ name, sizeMiB }]));
}
