/** `--storage`: where the disk images of a new VM are written, and where they stay. */
import { existsSync, rmSync } from 'node:fs';
import { join } from 'node:path';

import { dataBytes } from '../../adapters/data-bytes.js';
import type { ClusterConfig } from '../../api/config/config.js';
import { type ClusterPlace, diskPlaces, disksFolder } from '../../api/directory/cluster.js';
import { isHere } from '../../hosts/launch.js';
import type { DiskPlace } from '../../lib/disks.js';

interface WithStorage {
  /** A directory that every host with a guest has. Absent: the disks are in the nodes' directories. */
  readonly storage?: string | undefined;
}

/** Where this machine writes the first node's disks. Those of another machine wait in the node's directory to be sent. */
export function firstDisks(place: ClusterPlace): DiskPlace[] {
  const node = place.config.nodes[0]!;
  return diskPlaces(place, isHere(node) ? node : { ...node, storage: undefined });
}

/** After a failed creation. The folder has the new cluster's name, so nothing else is in it. */
export function removeFirstDisks(directory: string, config: ClusterConfig): void {
  const node = config.nodes[0]!;
  if (node.storage !== undefined)
    rmSync(disksFolder({ directory, config }, node), { recursive: true, force: true });
}

/** About what copies of these images take. A block device counts as nothing, since its use is unknown. */
export function dataBytesOf(images: readonly { readonly path: string }[]): number {
  return images.reduce((sum, { path }) => sum + dataBytes(path), 0);
}

/** What temporary images lie beside: they may be as large as the disks. */
export function scratchPlace(directory: string, { storage }: WithStorage): string {
  return storage !== undefined && existsSync(storage) ? join(storage, 'cluster') : directory;
}
