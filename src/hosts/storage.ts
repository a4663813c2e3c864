/** A node's folder on the storage that `nodes[].storage` names: how it is made, filled by another machine, and removed. */
import { execFileSync } from 'node:child_process';
import { chmodSync, existsSync, mkdirSync, realpathSync, renameSync, rmSync, statSync } from 'node:fs';
import { resolve } from 'node:path';

import { freeBytes } from '../adapters/host-facts.js';
import type { NodeConfig } from '../api/config/config.js';
import { type ClusterPlace, disksFolder, loadConfig, nodePaths } from '../api/directory/cluster.js';
import { mebibyte } from '../lib/disks.js';
import { FalconError, messageOf } from '../lib/errors.js';
import { onExit } from '../lib/on-exit.js';
import { orNull } from '../lib/optional-file.js';
import { requirePrivate } from '../lib/private.js';
import { renameAside } from '../lib/rename-aside.js';

/** Errors: USAGE, NOT_PRIVATE. */
export function freeMiBOf(storage: string): number {
  if (statSync(storage, { throwIfNoEntry: false })?.isDirectory() !== true)
    throw new FalconError('USAGE', `--storage: there is no directory ${storage}`);
  const real = realpathSync(storage);
  if (real !== resolve(storage))
    throw new FalconError('USAGE', `--storage: ${storage} is behind a symbolic link; name ${real} instead`);
  requirePrivate(`${storage}/any`);
  return Math.floor(freeBytes(storage) / mebibyte);
}

/** Returns the folder; null: the node has none. Errors: DISK_FAILED, NOT_PRIVATE. */
export function makeStorageFolder(place: ClusterPlace, node: NodeConfig, suffix = ''): string | null {
  if (node.storage === undefined || !node.vm) return null;
  const folder = `${disksFolder(place, node)}${suffix}`;
  requirePrivate(folder);
  try {
    // The storage itself is never made: it may be a mount point that is missing.
    if (!existsSync(folder)) mkdirSync(folder, { mode: 0o700 });
  } catch (error) {
    throw new FalconError('DISK_FAILED', messageOf(error), { cause: error });
  }
  // It may exist with another mode. A file system without modes must not keep the VM from starting.
  orNull(() => (statSync(folder).mode & 0o077) !== 0 && chmodSync(folder, 0o700));
  return folder;
}

/** A later member of the same name must not find these disks. Returns their new place; null: there are none. */
export function putStorageAside(place: ClusterPlace, node: NodeConfig): string | null {
  const folder = disksFolder(place, node);
  return node.storage !== undefined && existsSync(folder) ? renameAside(folder, `${folder}.removed`) : null;
}

/** The disks of a cluster that has been received in `directory`, and is not accepted yet. */
export class ArrivingDisks {
  private readonly place: ClusterPlace;
  private readonly node: NodeConfig;

  private constructor(place: ClusterPlace, node: NodeConfig) {
    this.place = place;
    this.node = node;
  }

  /** null: nothing has been received, or its node has no storage. */
  static of(directory: string): ArrivingDisks | null {
    if (!existsSync(directory)) return null;
    const config = loadConfig(directory);
    const node = config.nodes.find(({ name }) => existsSync(nodePaths(directory, name).directory));
    return node?.storage === undefined || !node.vm ? null : new ArrivingDisks({ directory, config }, node);
  }

  /** `fill` unpacks and checks them below `staging`, and returns their folder. What else it leaves is removed. */
  async receive(fill: (staging: string) => Promise<string>): Promise<void> {
    this.discard();
    const staging = makeStorageFolder(this.place, this.node, '.unpacking')!;
    {
      using _ = onExit(() => rmSync(staging, { recursive: true, force: true }));
      renameSync(await fill(staging), `${this.folder}.arriving`);
    }
    execFileSync('sync', ['--file-system', `${this.folder}.arriving`]);
  }

  accept(): void {
    if (!existsSync(`${this.folder}.arriving`)) return;
    // This fails rather than replace a folder that holds anything.
    renameSync(`${this.folder}.arriving`, this.folder);
    execFileSync('sync', [this.node.storage!]);
  }

  discard(): void {
    for (const suffix of ['.unpacking', '.arriving'])
      rmSync(`${this.folder}${suffix}`, { recursive: true, force: true });
  }

  private get folder(): string {
    return disksFolder(this.place, this.node);
  }
}
