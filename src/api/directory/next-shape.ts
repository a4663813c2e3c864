/** A node's part in the VM's next shape: the devices that it gains, and the order that it has stored. */

import type { ShapeOrder } from '../../guest/shape.js';
import type { NewDevices } from '../../lib/hardware.js';
import type { ClusterConfig } from '../config/config.js';
import { diskPlaces, nodeNamed, nodePaths, type ClusterPlace } from './cluster.js';
import { storedRecord } from './stored-record.js';
import { qemuVmOf } from './vm-shape.js';

/** What `next` has on that node's host, and `place.config` has not. Errors: CHANGE_REFUSED if there is no VM. */
export function newDevicesOf(place: ClusterPlace, name: string, next: ClusterConfig): NewDevices {
  const before = qemuVmOf(place.config);
  const node = nodeNamed(next, name);
  const nics = qemuVmOf(next)
    .moreCards.map((card, index) => ({ ...card, bridge: node.bridges[index + 1] }))
    .filter(({ mac }) => node.vm && !before.moreCards.some((card) => card.mac === mac));
  return {
    disks: diskPlaces({ ...place, config: next }, node).filter(
      (disk) => !before.disks.some((one) => one.name === disk.name),
    ),
    bridges: nics.flatMap(({ bridge }) => bridge ?? []),
    taps: nics.flatMap(({ tap, bridge }) => (bridge === undefined && node.netns === null ? tap : [])),
  };
}

/** For a node whose daemon does not run. Errors: CONFIG_UNREADABLE. */
export function storedOrder({ directory }: ClusterPlace, node: string): ShapeOrder | null {
  return storedRecord(nodePaths(directory, node).directory).shape ?? null;
}
