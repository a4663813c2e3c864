/**
 * A VM with one replica has no peer that would notice a second instance. So only its fleet's manager permits
 * a start, and each permit is void once this machine reboots.
 */
import { existsSync, readFileSync, rmSync } from 'node:fs';

import { type ClusterPlace, diskPlaces, nodePaths, permitPath } from '../api/directory/cluster.js';
import type { NodeConfig } from '../api/config/config.js';
import { bootId } from '../lib/boot-id.js';
import { FalconError } from '../lib/errors.js';
import { replaceFile } from '../lib/forced-file.js';

export class Permit {
  private readonly place: ClusterPlace;
  private readonly node: NodeConfig;
  private readonly path: string;

  constructor(place: ClusterPlace, node: NodeConfig) {
    this.place = place;
    this.node = node;
    this.path = permitPath(nodePaths(place.directory, node.name).directory);
  }

  /** Without one a replica may start at any time. */
  get isNeeded(): boolean {
    return existsSync(this.path);
  }

  untilBoot(): void {
    replaceFile(this.path, `${bootId()}\n`);
  }

  /** Until it is given. */
  withhold(): void {
    replaceFile(this.path, 'none\n');
  }

  /** It starts like others again. */
  always(): void {
    rmSync(this.path, { force: true });
  }

  /** Errors: START_REFUSED, and DISK_FAILED if the shared disk is not there: an empty one would be made in its place. */
  check(): void {
    if (!this.isNeeded) return;
    if (readFileSync(this.path, 'utf8').trim() !== bootId())
      throw new FalconError('START_REFUSED', 'it has no permission for this run of the machine');
    const missing = diskPlaces(this.place, this.node).find(({ path }) => !existsSync(path));
    if (missing !== undefined) throw new FalconError('DISK_FAILED', `${missing.path} is not on this host`);
  }
}
