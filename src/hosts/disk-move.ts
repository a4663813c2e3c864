/**
 * One host's part of `falcon disk move`. The replica gets empty disks in the new place, and a resync fills them. The
 * former images are never written or deleted.
 */
import { existsSync, statSync, writeFileSync } from 'node:fs';
import { dirname } from 'node:path';

import { revokeForMove } from '../adapters/disks/disk-files.js';
import { dataBytes } from '../adapters/data-bytes.js';
import { existingPart, freeBytes } from '../adapters/host-facts.js';
import { diskObjection } from '../adapters/new-devices.js';
import type { ClusterConfig } from '../api/config/config.js';
import {
  type ClusterPlace,
  diskPlaces,
  nodeNamed,
  nodePaths,
  writeConfig,
} from '../api/directory/cluster.js';
import { type DiskPlacement, withDiskPlacement } from '../api/directory/disk-placement.js';
import { journalOfStopped } from '../api/host/stopped-journal.js';
import type { DiskPlace } from '../lib/disks.js';
import { FalconError, messageOf } from '../lib/errors.js';
import { formatBytes } from '../lib/units.js';
import type { MovedDisk, MoveTrial } from './host.js';
import { freeMiBOf, makeStorageFolder } from './storage.js';
import { noNeeds } from './trial/needs.js';
import { tryStart } from './trial/try-start.js';

export class DiskMove {
  private readonly place: ClusterPlace;
  private readonly next: ClusterPlace;
  private readonly node: string;
  private readonly moves: readonly { readonly from: DiskPlace; readonly to: DiskPlace }[];

  /** Errors: CONFIG_INVALID. */
  constructor(place: ClusterPlace, node: string, placement: DiskPlacement) {
    this.place = place;
    this.next = { directory: place.directory, config: withDiskPlacement(place.config, node, placement) };
    this.node = node;
    const before = diskPlaces(place, nodeNamed(place.config, node));
    this.moves = diskPlaces(this.next, nodeNamed(this.next.config, node))
      .map((to, index) => ({ from: before[index]!, to }))
      .filter(({ from, to }) => from.path !== to.path);
  }

  get disks(): MovedDisk[] {
    return this.moves.map(({ from, to }) => ({ name: to.name, from: from.path, to: to.path }));
  }

  /** Changes nothing. `running`: the configuration of the node's daemon, if one runs. Errors: those of requireUsable. */
  async rehearse(running: ClusterConfig | null): Promise<MoveTrial> {
    if (this.moves.length === 0) return { disks: [], findings: [] };
    this.requireUsable();
    const node = nodeNamed(this.next.config, this.node);
    const findings = await tryStart({ ...this.next, node, running, isNew: false, movesDisks: true }, noNeeds);
    return {
      disks: this.disks,
      findings,
    };
  }

  /**
   * The replica is stopped, and the VM runs on another member. The note changes first, so that no crash leaves the
   * empty disks counted as the VM's. Errors: DISK_FAILED, CONFIG_UNREADABLE, those of requireUsable.
   */
  switchOver(): void {
    const { place, next, node } = this;
    this.requireUsable();
    makeStorageFolder(next, nodeNamed(next.config, node));
    // A start creates no image outside its own folder in place of one that has held data.
    for (const { to } of this.moves) if (dirname(to.path) !== dirname(to.beside)) createEmpty(to.path);
    revokeForMove(nodePaths(place.directory, node).directory, journalOfStopped(place, node));
    writeConfig(place.directory, next.config);
  }

  /** Errors: CHANGE_REFUSED, USAGE, NOT_PRIVATE. */
  private requireUsable(): void {
    const { storage } = nodeNamed(this.next.config, this.node);
    if (storage !== undefined) freeMiBOf(storage);
    for (const { to } of this.moves) {
      const objection = diskObjection(to) ?? this.roomObjection(to);
      if (objection !== null) throw new FalconError('CHANGE_REFUSED', `${this.node}: ${objection}`);
    }
  }

  /** How much of a block device is in use is unknown, so all of it counts. */
  private roomObjection({ path }: DiskPlace): string | null {
    const volume = volumeOf(path);
    if (volume === null) return null;
    const needed = this.moves
      .filter(({ to }) => volumeOf(to.path) === volume)
      .reduce((sum, { from }) => sum + (isDevice(from.path) ? from.bytes : dataBytes(from.path)), 0);
    const folder = existingPart(dirname(path));
    const free = freeBytes(folder);
    return needed > free
      ? `${folder} has ${formatBytes(free)} free, and the disks need ${formatBytes(needed)}`
      : null;
  }
}

function isDevice(path: string): boolean {
  return existsSync(path) && statSync(path).isBlockDevice();
}

/** The file system that holds, or would hold, an image; null: it is a block device. */
function volumeOf(path: string): number | null {
  return isDevice(path) ? null : statSync(existingPart(path)).dev;
}

function createEmpty(path: string): void {
  try {
    if (!existsSync(path)) writeFileSync(path, '', { flag: 'wx', mode: 0o600 });
  } catch (error) {
    throw new FalconError('DISK_FAILED', messageOf(error), { cause: error });
  }
}
