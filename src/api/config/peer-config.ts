/** The one way in which a configuration that another host has sent becomes this directory's. */
import { FalconError } from '../../lib/errors.js';
import type { HostField } from './config-owners.js';
import { type ClusterConfig, parseConfig } from './config.js';

type Keep = (peer: ClusterConfig, own: ClusterConfig) => ClusterConfig;

const bootFile =
  (field: 'qemu' | 'kernel' | 'initrd'): Keep =>
  (peer, { vm }) =>
    peer.vm.kind === 'qemu' && vm.kind === 'qemu'
      ? { ...peer, vm: { ...peer.vm, [field]: vm[field] } }
      : peer;

/** Each puts one of the host's fields back. */
const keep: Readonly<Record<HostField, Keep>> = {
  version: (peer, { version }) => ({ ...peer, version }),
  cluster: (peer, { cluster }) => ({ ...peer, cluster }),
  fleet: (peer, { fleet }) => ({ ...peer, fleet }),
  'vm.kind': (peer, { vm }) => (peer.vm.kind === vm.kind ? peer : { ...peer, vm }),
  'vm.qemu': bootFile('qemu'),
  'vm.kernel': bootFile('kernel'),
  'vm.initrd': bootFile('initrd'),
  'guard.notify': (peer, { guard: { notify } }) => ({ ...peer, guard: { ...peer.guard, notify } }),
  'guard.service.command': (peer, { guard: { service } }) => ({
    ...peer,
    guard: { ...peer.guard, service: { ...peer.guard.service, command: service.command } },
  }),
  'nodes[].disks': (peer, { nodes }) => ({
    ...peer,
    nodes: peer.nodes.map((node) => ({
      ...node,
      disks: nodes.find(({ name }) => name === node.name)?.disks ?? [],
    })),
  }),
  'nodes[].storage': (peer, { nodes }) => ({
    ...peer,
    nodes: peer.nodes.map((node) => {
      const storage = nodes.find(({ name }) => name === node.name)?.storage;
      return storage === node.storage ? node : { ...node, storage };
    }),
  }),
};

export interface Adopted {
  readonly config: ClusterConfig;
  /** The host's fields in which the peer differs. */
  readonly ignored: readonly HostField[];
}

/**
 * The VM's fields as `peer` has them, and the host's as `own` has them. Errors: CONFIG_INVALID if they are
 * inconsistent.
 */
export function adoptFromPeer(own: ClusterConfig, peer: ClusterConfig): Adopted {
  const ignored: HostField[] = [];
  let config = peer;
  for (const field of Object.keys(keep) as HostField[]) {
    const kept = keep[field](config, own);
    if (JSON.stringify(kept) !== JSON.stringify(config)) ignored.push(field);
    config = kept;
  }
  return { config: parseConfig(config), ignored };
}

/** No list of allowed paths can permit these changes. Errors: HOST_RESTRICTED. */
export function requireSameRole(before: ClusterConfig, next: ClusterConfig): void {
  for (const field of ['cluster', 'fleet', 'vm.kind'] as const) {
    if (JSON.stringify(keep[field](next, before)) !== JSON.stringify(next))
      throw new FalconError('HOST_RESTRICTED', "only the host's own operator changes it", { path: field });
  }
}
