/** Gives a stopped member another set of disks, or larger ones, in its configuration and its cluster record. */
import { type ClusterRecord, type DiskLayout, emptyRecord, mergeRecords } from '../../guest/record.js';
import type { DiskPlace } from '../../lib/disks.js';
import { writeState } from '../../state/node-files.js';
import type { ClusterConfig } from '../config/config.js';
import { diskPlaces, loadConfig, nodeNamed, nodePaths, writeConfig, type ClusterPlace } from './cluster.js';
import { storedRecord } from './stored-record.js';
import { qemuVmOf, withShape } from './vm-shape.js';

/** A disk that is larger already stays so. */
export function withDiskSizes(config: ClusterConfig, sizes: ClusterRecord['disks']): ClusterConfig {
  const { vm } = config;
  if (vm.kind !== 'qemu') return config;
  const disks = vm.disks.map((disk) => {
    const sizeMiB = sizes.find(({ name }) => name === disk.name)?.sizeMiB ?? 0;
    return sizeMiB > disk.sizeMiB ? { ...disk, sizeMiB } : disk;
  });
  return disks.every((disk, at) => disk === vm.disks[at]) ? config : { ...config, vm: { ...vm, disks } };
}

/** Returns `place.config` itself if it has that layout. Errors: CONFIG_INVALID. */
export function withLayout(place: ClusterPlace, { shape, disks }: DiskLayout): ClusterConfig {
  const next = withDiskSizes(shape === undefined ? place.config : withShape(place, shape.current), disks);
  return JSON.stringify(next) === JSON.stringify(place.config) ? place.config : next;
}

/** The disks that `node` has had before, and gets back with `next`. */
export function returningDisks(
  { directory, config }: ClusterPlace,
  next: ClusterConfig,
  node: string,
): DiskPlace[] {
  const { removedDisks = [] } = qemuVmOf(config);
  return diskPlaces({ directory, config: next }, nodeNamed(next, node)).filter(({ name }) =>
    removedDisks.includes(name),
  );
}

/**
 * It is idempotent. The record comes second, as in a daemon, so that a member never offers a shape that it lacks.
 * Errors: CONFIG_INVALID, CONFIG_UNREADABLE, those of the file system.
 */
export function storeLayout(directory: string, node: string, layout: DiskLayout): void {
  const config = loadConfig(directory);
  const next = withLayout({ directory, config }, layout);
  if (next !== config) writeConfig(directory, next);
  const own = nodePaths(directory, node).directory;
  const known = storedRecord(own);
  const record = mergeRecords(known, { ...emptyRecord, ...layout });
  if (record !== known) writeState(own, 'record', record);
}
