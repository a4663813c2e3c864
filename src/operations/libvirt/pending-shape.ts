/** What `falcon set`, `disk add`, `nic add` and `nic remove` have ordered for the VM's next boot, which will be under libvirt. */
import type { ReplicaStatus } from '../../api/admin/status.js';
import type { NodeConfig } from '../../api/config/config.js';
import { cardsOf } from '../../api/config/vm-config.js';
import { type ClusterPlace, nodeNamed } from '../../api/directory/cluster.js';
import { describeChanges, qemuVmOf, withShape } from '../../api/directory/vm-shape.js';
import { addedPaths } from '../../api/host/allowed-paths.js';

/** This host's replica, with the hardware of one boot. */
export interface Boot {
  readonly place: ClusterPlace;
  readonly node: NodeConfig;
}

export interface PendingBoot extends Boot {
  /** Like `memory 256 MiB -> 512 MiB`. */
  readonly changes: readonly string[];
  /** The names of the disks that have no image yet. */
  readonly newDisks: readonly string[];
  /** One of them is a file or device outside the cluster's directory, which any member may have named. */
  readonly namesPaths: boolean;
}

/** null: nothing is pending. Errors: CONFIG_INVALID. */
export function pendingBootOf(
  { place, node }: Boot,
  primary: Pick<ReplicaStatus, 'shape'>,
): PendingBoot | null {
  const shape = primary.shape?.pending?.shape;
  if (shape === undefined) return null;
  const [vm, config] = [qemuVmOf(place.config), withShape(place, shape)];
  const next = nodeNamed(config, node.name);
  return {
    place: { ...place, config },
    node: next,
    changes: describeChanges(vm, shape),
    newDisks: qemuVmOf(config)
      .disks.map(({ name }) => name)
      .filter((name) => !vm.disks.some((disk) => disk.name === name)),
    namesPaths: addedPaths(place, config).some(({ path }) => next.disks.includes(path)),
  };
}

function macsOf({ place }: Boot): string[] {
  return cardsOf(place.config.vm).map(({ mac }) => mac);
}

/** The NICs of these boots, in the order in which `--bridge` names their bridges. */
export function nicsOf(boots: readonly Boot[]): string[] {
  return [...new Set(boots.flatMap(macsOf))];
}

/** For each boot, the bridges of its NICs. `given`: with `--bridge`. null: it names too few or too many. */
export function bridgesOf(boots: readonly Boot[], given: readonly string[]): (readonly string[])[] | null {
  if (given.length === 0) return boots.map(({ node }) => node.bridges);
  const macs = nicsOf(boots);
  if (given.length !== macs.length) return null;
  return boots.map((boot) => macsOf(boot).map((mac) => given[macs.indexOf(mac)]!));
}
