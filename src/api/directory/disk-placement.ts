/** Where a node keeps the VM's disks. No other member depends on it, so it changes host by host. */
import { type ClusterConfig, type NodeConfig, parseConfig } from '../config/config.js';

export type DiskPlacement = Pick<NodeConfig, 'storage' | 'disks'>;

export function placementOfDisks({ storage, disks }: DiskPlacement): DiskPlacement {
  return { storage, disks };
}

/** Errors: CONFIG_INVALID. */
export function withDiskPlacement(config: ClusterConfig, name: string, to: DiskPlacement): ClusterConfig {
  const nodes = config.nodes.map((node) =>
    node.name === name ? { ...node, ...placementOfDisks(to) } : node,
  );
  return parseConfig({ ...config, nodes });
}
