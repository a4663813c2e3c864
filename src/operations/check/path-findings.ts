/** Whether one switch of a separate replication network could stop the VM. */
import type { HostFacts } from '../../adapters/host-facts.js';
import type { ClusterConfig, NodeConfig } from '../../api/config/config.js';
import { parsePort } from '../../lib/bridge-port.js';
import { findingOf, type Finding } from '../../lib/finding.js';

/** `hosts`: by node, of those that have answered. None if replication shares the VM's network, or has a fallback. */
export function pathFindings(
  { fabric, nodes }: ClusterConfig,
  hosts: Readonly<Record<string, HostFacts>> = {},
): Finding[] {
  if (fabric === 'shm' || nodes.length < 2) return [];
  const exposed = nodes.filter(
    (node) => node.vm && !node.fallbacks?.length && isSeparate(node, hosts[node.name]),
  );
  if (exposed.length === 0) return [];
  const names = exposed.map(({ name }) => name).join(', ');
  const found = `replication uses a separate network, without a fallback on ${names}`;
  const remedy =
    'list an address on another network in nodes[].fallbacks, and run falcon reload: the VM stops if this network fails';
  return [findingOf('paths', 'warning', found, remedy, { subject: names })];
}

function isSeparate({ netns, address, bridges }: NodeConfig, facts: HostFacts | undefined): boolean {
  if (netns !== null) return true;
  const addresses = facts?.addresses;
  if (addresses === undefined || bridges.length === 0) return false;
  return !bridges.some((port) => addresses[parsePort(port).bridge]?.includes(address));
}
