/** Keeps the operator's falcon.json in line with the VM's shape. */
import { existsSync } from 'node:fs';
import { join } from 'node:path';

import { notedDiskNames } from '../../adapters/disks/disk-files.js';
import { addedPaths, requireAllowedChange } from '../../api/host/allowed-paths.js';
import { loadConfig, nodePaths, writeConfig } from '../../api/directory/cluster.js';
import type { ClusterConfig } from '../../api/config/config.js';
import { pinnedHardware } from '../../api/config/hardware-config.js';
import { findDaemon } from '../../api/host/lifecycle.js';
import type { ReplicaStatus } from '../../api/admin/status.js';
import { shapeOf, withShape } from '../../api/directory/vm-shape.js';
import { hasMachines, type OpenCluster } from '../../hosts/open-cluster.js';
import { hostedClusters } from '../../hosts/unit.js';
import { asFalconError } from '../../lib/errors.js';
import { nodeFile } from '../../state/node-files.js';

/** The replicas apply a change to their own files only. Returns whether the directory had a shape that they have replaced. */
export async function followShape(place: OpenCluster, { node, shape }: ReplicaStatus): Promise<boolean> {
  const config = loadConfig(place.directory);
  if (config.vm.kind !== 'qemu' || shape?.earlier.includes(shapeOf(config).id) !== true) return false;
  const there = await place
    .host(node)
    .config()
    .catch(() => null);
  if (there === null || shapeOf(there).id !== shape.id) return false;
  const directory = join(hostedClusters, config.cluster);
  const next = withShape({ directory, config }, shapeOf(there));
  const confirmed =
    addedPaths({ directory, config }, next).length === 0 ? [] : await confirmedDisks(place, next);
  try {
    requireAllowedChange({ directory, config }, next, ({ field }) => confirmed.includes(field));
  } catch (error) {
    // The replica that has refused the same change reports that.
    if (asFalconError(error).code === 'HOST_RESTRICTED') return false;
    throw error;
  }
  writeConfig(place.directory, next);
  return true;
}

/** The fields of `next` whose path the host that it is for has itself. No member speaks for another's disks. */
async function confirmedDisks(place: OpenCluster, next: ClusterConfig): Promise<string[]> {
  const fields = next.nodes.map(async ({ name, disks }, at) => {
    const there = await place
      .host(name)
      .config()
      .catch(() => null);
    const own = there?.nodes.find((node) => node.name === name)?.disks ?? [];
    return disks.flatMap((path, index) => (path === own[index] ? [`nodes[${at}].disks[${index}]`] : []));
  });
  return (await Promise.all(fields)).flat();
}

/**
 * Without `vm.hardware`, a disk that was added by hand would move the NICs. This gives such a VM the section, with the slots
 * that it had. Returns whether falcon.json has changed.
 */
export async function pinSlots(place: OpenCluster): Promise<boolean> {
  const { directory, config } = place;
  const { vm } = config;
  if (vm.kind !== 'qemu' || vm.hardware !== undefined || vm.disks.length === 0) return false;
  const before = hasMachines(place) ? await disksOnHosts(place) : disksAtLastRun(directory, config);
  if (before === null || before >= vm.disks.length) return false;
  const hardware = pinnedHardware({ ...vm, disks: vm.disks.slice(0, before) });
  writeConfig(directory, { ...config, vm: { ...vm, hardware } });
  return true;
}

/** null: a replica runs. */
async function disksOnHosts({ config, host }: OpenCluster): Promise<number | null> {
  const counts: number[] = [];
  for (const { name } of config.nodes) {
    if ((await host(name).fate()).running) return null;
    const { vm } = await host(name).config();
    counts.push(vm.kind === 'qemu' ? vm.disks.length : 0);
  }
  return Math.max(...counts);
}

/** null: a replica runs, or none ever has. */
function disksAtLastRun(directory: string, { nodes }: ClusterConfig): number | null {
  if (nodes.some(({ name }) => findDaemon(directory, name) !== null)) return null;
  const counts = nodes
    .map(({ name }) => nodePaths(directory, name).directory)
    .filter((own) => existsSync(nodeFile(own, 'remembered')))
    .map((own) => notedDiskNames(own).length);
  return counts.length === 0 ? null : Math.max(...counts);
}
