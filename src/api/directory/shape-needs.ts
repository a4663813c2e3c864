/** What a node's host must provide for a new shape of the VM, and the order that the node has stored. */
import { join } from 'node:path';

import { isRecordEntry } from '../../guest/record.js';
import type { Shape, ShapeOrder } from '../../guest/shape.js';
import { readRecord } from '../../lib/forced-file.js';
import type { ShapeNeeds } from '../../lib/hardware.js';
import { diskPlaces, nodeNamed, nodePaths, shmDirectory } from './cluster.js';
import type { ClusterPlace } from './cluster.js';
import { qemuVmOf, withShape } from './vm-shape.js';

/** `running`: the guests hold their present memory. Errors: those of withShape. */
export function needsOf(place: ClusterPlace, name: string, shape: Shape, running: boolean): ShapeNeeds {
  const config = withShape(place, shape);
  const [before, after] = [qemuVmOf(place.config), qemuVmOf(config)];
  const node = nodeNamed(config, name);
  const guests =
    node.ssh === null ? config.nodes.filter(({ vm, ssh }) => vm && ssh === null).length : Number(node.vm);
  const held = running || after.memoryMiB <= before.memoryMiB ? before.memoryMiB : 0;
  const added = after.moreCards
    .map((card, index) => ({ ...card, bridge: node.bridges[index + 1] }))
    .filter(({ mac }) => node.vm && !before.moreCards.some((card) => card.mac === mac));
  return {
    sharedDirectory: shmDirectory(config.cluster),
    memoryMiB: guests * after.memoryMiB,
    moreMemoryMiB: guests * (after.memoryMiB - held),
    disks: diskPlaces({ ...place, config }, node).filter(
      (place) => !before.disks.some((disk) => disk.name === place.name),
    ),
    bridges: added.flatMap(({ bridge }) => bridge ?? []),
    taps: added.flatMap(({ tap, bridge }) => (bridge === undefined && node.netns === null ? tap : [])),
  };
}

/** For a node whose daemon does not run. Errors: CONFIG_UNREADABLE. */
export function storedOrder({ directory }: ClusterPlace, node: string): ShapeOrder | null {
  const path = join(nodePaths(directory, node).directory, 'cluster-record.json');
  return readRecord(path, isRecordEntry)?.shape ?? null;
}
