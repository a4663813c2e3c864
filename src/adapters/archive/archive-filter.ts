/**
 * QEMU's copy-before-write filter between a guest and its disk: it sends each cluster to an NBD server before the guest first
 * overwrites it. If that fails, the guest's write succeeds all the same (`break-snapshot`). See docs/internals/backup-snapshot.md.
 */
import { mebibyte } from '../../lib/disks.js';
import { FalconError } from '../../lib/errors.js';
import type { QmpClient } from '../qemu/qmp.js';

export interface Range {
  readonly start: number;
  readonly length: number;
}

type Monitor = Pick<QmpClient, 'execute'>;

/** The unit in which the filter copies. */
export const clusterBytes = 64 * 1024;

const filterPrefix = 'falcon-cbw-';
/** Above the filter: a discard there releases a range of the snapshot. */
const accessPrefix = 'falcon-access-';
/** Below the filter: its bitmap has the writes that have reached the disk. */
const writesPrefix = 'falcon-writes-';
/** Beside the filter: its bitmap has the clusters that were copied. */
const undoPrefix = 'falcon-undo-';
/** QEMU takes less than 2 GiB in a request. */
const releaseMaxBytes = 2047 * mebibyte;

export interface GuestDisk {
  /** Position among the VM's disks. */
  readonly index: number;
  /** Of its block node. */
  readonly name: string;
  /** QOM path of the device that the guest sees. */
  readonly device: string;
  readonly bytes: number;
}

export interface FilteredDisk extends GuestDisk {
  /** Position, among the filter's bitmaps, of that with the clusters which it has copied or did not have to copy. */
  readonly doneBitmap: number;
}

/** In bytes. A cluster is done before it is written, unless the snapshot is broken. */
export interface FilterCounts {
  readonly written: number;
  readonly done: number;
  readonly copied: number;
}

interface BlockNode {
  readonly 'node-name': string;
  readonly image: { readonly 'virtual-size': number };
  readonly 'dirty-bitmaps'?: readonly { readonly count: number }[];
}

interface BlockDevice {
  readonly qdev: string;
  readonly inserted?: BlockNode;
}

/** The disks must have no filter. Errors: BACKUP_FAILED, those of QMP. */
export async function findDisks(monitor: Monitor, names: readonly string[]): Promise<GuestDisk[]> {
  const devices = (await monitor.execute('query-block')) as readonly BlockDevice[];
  return names.map((name, index) => {
    const found = devices.find(({ inserted }) => inserted?.['node-name'] === name);
    if (found?.inserted === undefined)
      throw new FalconError('BACKUP_FAILED', `the guest has no disk ${name}`);
    return { index, name, device: found.qdev, bytes: found.inserted.image['virtual-size'] };
  });
}

/** It has no effect until it is attached. `discards`: the disk does not ignore them. */
export async function addFilter(
  monitor: Monitor,
  disk: GuestDisk,
  { socket, discards }: { readonly socket: string; readonly discards: boolean },
): Promise<FilteredDisk> {
  const { index, name } = disk;
  const writes = `${writesPrefix}${index}`;
  const undo = `${undoPrefix}${index}`;
  const node = `${filterPrefix}${index}`;
  // No cbw-timeout: a copy that timed out keeps running, and may save data that the guest has overwritten by
  // then.
  await monitor.execute('blockdev-add', {
    driver: 'copy-before-write',
    'node-name': node,
    file: { driver: 'raw', 'node-name': writes, file: name, discard: 'unmap' },
    // A release must not remove what is needed to roll a range back.
    target: { driver: 'nbd', 'node-name': undo, server: { type: 'unix', path: socket }, discard: 'ignore' },
    discard: discards ? 'unmap' : 'ignore',
    'on-cbw-error': 'break-snapshot',
  });
  for (const child of [writes, undo])
    await monitor.execute('block-dirty-bitmap-add', {
      node: child,
      name: 'written',
      granularity: clusterBytes,
    });
  // They have no names, and the others begin full.
  return { ...disk, doneBitmap: bitmapCounts(await blockNodes(monitor), node).indexOf(0) };
}

export function attachFilter(monitor: Monitor, { index, device }: GuestDisk): Promise<unknown> {
  return setDrive(monitor, device, `${filterPrefix}${index}`);
}

/** After `attachFilter`: a filter that is in use allows no other writer on its disk. */
export async function allowRelease(monitor: Monitor, { index }: GuestDisk): Promise<void> {
  await monitor.execute('blockdev-add', {
    driver: 'snapshot-access',
    'node-name': `${accessPrefix}${index}`,
    file: `${filterPrefix}${index}`,
    discard: 'unmap',
  });
}

/** The filter no longer copies the clusters that lie wholly in `range`. This does no I/O. */
export async function releaseRange(monitor: Monitor, disk: number, { start, length }: Range): Promise<void> {
  const end = Math.floor((start + length) / clusterBytes) * clusterBytes;
  for (let at = Math.ceil(start / clusterBytes) * clusterBytes; at < end; at += releaseMaxBytes) {
    const discard = `discard -q ${at} ${Math.min(releaseMaxBytes, end - at)}`;
    await monitor.execute('human-monitor-command', {
      'command-line': `qemu-io ${accessPrefix}${disk} "${discard}"`,
    });
  }
}

/** After `allowRelease`. It waits for the writes in flight. */
export async function detachFilter(monitor: Monitor, { index, name, device }: GuestDisk): Promise<void> {
  await monitor.execute('blockdev-del', { 'node-name': `${accessPrefix}${index}` });
  await setDrive(monitor, device, name);
}

/** For each of `disks`, at one instant. Errors: BACKUP_FAILED, those of QMP. */
export async function filterCounts(
  monitor: Monitor,
  disks: readonly FilteredDisk[],
): Promise<FilterCounts[]> {
  const nodes = await blockNodes(monitor);
  return disks.map(({ index, name, doneBitmap }) => {
    // QEMU lists the newest bitmap first, and 7.2 keeps one of the filter's on this node.
    const [written] = bitmapCounts(nodes, `${writesPrefix}${index}`);
    const [copied] = bitmapCounts(nodes, `${undoPrefix}${index}`);
    const done = bitmapCounts(nodes, `${filterPrefix}${index}`)[doneBitmap];
    if (written === undefined || done === undefined || copied === undefined)
      throw new FalconError('BACKUP_FAILED', `the snapshot of ${name} is gone`);
    return { written, done, copied };
  });
}

function bitmapCounts(nodes: readonly BlockNode[], name: string): number[] {
  return nodes.find((node) => node['node-name'] === name)?.['dirty-bitmaps']?.map(({ count }) => count) ?? [];
}

/** Removes whatever any backup has added to this QEMU. `names`: of the VM's disks, in their order. */
export async function removeFilters(monitor: Monitor, names: readonly string[]): Promise<void> {
  await deleteNodes(monitor, accessPrefix);
  for (const { qdev, inserted } of (await monitor.execute('query-block')) as readonly BlockDevice[]) {
    const disk = names.find((_name, index) => inserted?.['node-name'] === `${filterPrefix}${index}`);
    if (disk !== undefined) await setDrive(monitor, qdev, disk);
  }
  await deleteNodes(monitor, filterPrefix);
}

async function deleteNodes(monitor: Monitor, prefix: string): Promise<void> {
  for (const { 'node-name': node } of await blockNodes(monitor)) {
    if (node.startsWith(prefix)) await monitor.execute('blockdev-del', { 'node-name': node });
  }
}

function setDrive(monitor: Monitor, device: string, node: string): Promise<unknown> {
  return monitor.execute('qom-set', { path: device, property: 'drive', value: node });
}

async function blockNodes(monitor: Monitor): Promise<readonly BlockNode[]> {
  return (await monitor.execute('query-named-block-nodes', { flat: true })) as readonly BlockNode[];
}
