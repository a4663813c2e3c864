/**
 * QEMU's copy-before-write filter between a guest and its disk: it sends each cluster to an NBD server before the guest first
 * overwrites it. If that fails, the guest's write succeeds all the same (`break-snapshot`).
 */
import { bounds } from '../../lib/bounds.js';
import { FalconError } from '../../lib/errors.js';
import { waitUntil } from '../../lib/time.js';
import type { QmpClient } from '../qemu/qmp.js';

/** The unit in which the filter copies. */
export const clusterBytes = 64 * 1024;

const filterPrefix = 'falcon-cbw-';
/** Earlier releases gave this prefix to their block jobs and target nodes. */
const targetPrefix = 'falcon-backup-';
const bitmap = 'written';

export interface GuestDisk {
  /** Position among the VM's disks. */
  readonly index: number;
  /** Of its block node. */
  readonly name: string;
  /** QOM path of the device that the guest sees. */
  readonly device: string;
  readonly bytes: number;
}

interface BlockNode {
  readonly 'node-name': string;
  readonly image: { readonly 'virtual-size': number };
  readonly 'dirty-bitmaps'?: readonly { readonly name?: string; readonly count: number }[];
}

interface BlockDevice {
  readonly qdev: string;
  readonly inserted?: BlockNode;
}

/** The disks must have no filter. Errors: BACKUP_FAILED, those of QMP. */
export async function findDisks(monitor: QmpClient, names: readonly string[]): Promise<GuestDisk[]> {
  const devices = (await monitor.execute('query-block')) as readonly BlockDevice[];
  return names.map((name, index) => {
    const found = devices.find(({ inserted }) => inserted?.['node-name'] === name);
    if (found?.inserted === undefined)
      throw new FalconError('BACKUP_FAILED', `the guest has no disk ${name}`);
    return { index, name, device: found.qdev, bytes: found.inserted.image['virtual-size'] };
  });
}

/** It has no effect until it is attached. */
export async function addFilter(
  monitor: QmpClient,
  { index, name }: GuestDisk,
  socket: string,
): Promise<void> {
  const node = `${filterPrefix}${index}`;
  // No cbw-timeout: a copy that timed out goes on, and may save data that the guest has overwritten by then.
  await monitor.execute('blockdev-add', {
    driver: 'copy-before-write',
    'node-name': node,
    file: name,
    target: { driver: 'nbd', server: { type: 'unix', path: socket } },
    discard: 'unmap',
    'on-cbw-error': 'break-snapshot',
  });
  await monitor.execute('block-dirty-bitmap-add', { node, name: bitmap, granularity: clusterBytes });
}

export function attachFilter(monitor: QmpClient, { index, device }: GuestDisk): Promise<unknown> {
  return setDrive(monitor, device, `${filterPrefix}${index}`);
}

export function detachFilter(monitor: QmpClient, { name, device }: GuestDisk): Promise<unknown> {
  return setDrive(monitor, device, name);
}

/** For each of `disks`, the size of the clusters that the guest has written through its filter. */
export async function writtenBytes(monitor: QmpClient, disks: readonly GuestDisk[]): Promise<number[]> {
  const nodes = await blockNodes(monitor);
  return disks.map(({ index, name }) => {
    const filter = nodes.find((node) => node['node-name'] === `${filterPrefix}${index}`);
    const written = filter?.['dirty-bitmaps']?.find((one) => one.name === bitmap);
    if (written === undefined) throw new FalconError('BACKUP_FAILED', `the snapshot of ${name} is gone`);
    return written.count;
  });
}

/** Removes whatever any backup has added to this QEMU. `names`: of the VM's disks, in their order. */
export async function removeFilters(monitor: QmpClient, names: readonly string[]): Promise<void> {
  await cancelJobs(monitor);
  for (const { qdev, inserted } of (await monitor.execute('query-block')) as readonly BlockDevice[]) {
    const disk = names.find((_name, index) => inserted?.['node-name'] === `${filterPrefix}${index}`);
    if (disk !== undefined) await setDrive(monitor, qdev, disk);
  }
  for (const { 'node-name': node } of await blockNodes(monitor)) {
    if (node.startsWith(filterPrefix) || node.startsWith(targetPrefix))
      await monitor.execute('blockdev-del', { 'node-name': node });
  }
}

async function cancelJobs(monitor: QmpClient): Promise<void> {
  const gone = async (): Promise<boolean> => {
    const all = (await monitor.execute('query-block-jobs')) as readonly { device: string }[];
    const jobs = all.filter(({ device }) => device.startsWith(targetPrefix));
    // A job may end by itself in between.
    await Promise.allSettled(
      jobs.map(({ device }) => monitor.execute('block-job-cancel', { device, force: true })),
    );
    return jobs.length === 0;
  };
  if (!(await waitUntil(gone, { timeoutMs: bounds.backupServerMs, everyMs: bounds.pollMs })))
    throw new FalconError('BACKUP_FAILED', 'the block job of an earlier backup does not stop');
}

function setDrive(monitor: QmpClient, device: string, node: string): Promise<unknown> {
  return monitor.execute('qom-set', { path: device, property: 'drive', value: node });
}

async function blockNodes(monitor: QmpClient): Promise<readonly BlockNode[]> {
  return (await monitor.execute('query-named-block-nodes', { flat: true })) as readonly BlockNode[];
}
