/** The `metrics` section of the configuration. */
import * as z from 'zod';

import type { NodeConfig } from './cluster-config.js';
import { ipv4Address, tcpPort } from '../fields.js';
import { invalid, type Parsed } from '../schema.js';

export const metricsSchema = z.strictObject({
  port: tcpPort.describe('The TCP port of `/metrics`. Replicas that share an address use consecutive ports.'),
  address: ipv4Address
    .optional()
    .describe("The address to listen on, such as `127.0.0.1` or `0.0.0.0`. Absent: each node's `address`."),
});

interface Sections {
  readonly metrics?: Parsed<typeof metricsSchema> | undefined;
  readonly membership?: { readonly ids: Readonly<Record<string, number>> } | undefined;
  readonly nodes: readonly NodeConfig[];
}

/** Where a replica serves its metrics; null: nowhere. */
export function metricsEndpoint(
  { metrics, nodes, membership }: Sections,
  node: NodeConfig,
): { readonly address: string; readonly port: number } | null {
  if (metrics === undefined) return null;
  const sharing = nodes.filter((other) => sharesAddress(other, node));
  // A member's id stays when others on its machine come and go.
  const id = node.ssh === null && node.netns === null ? membership?.ids[node.name] : undefined;
  const port = metrics.port + (id ?? sharing.findIndex(({ name }) => name === node.name));
  return { address: metrics.address ?? node.address, port };
}

/** Metrics must never take the port at which a replica meets its peers. */
export function checkMetrics(config: Sections): void {
  for (const node of config.nodes) {
    const port = metricsEndpoint(config, node)?.port ?? 0;
    if (port > 65535) invalid('metrics.port', `leaves no port for ${node.name}`, config.metrics?.port);
    const owner = config.nodes.find((other) => sharesAddress(other, node) && other.port === port);
    if (owner !== undefined)
      invalid('metrics.port', `collides with port ${port} of ${owner.name}`, config.metrics?.port);
  }
}

function sharesAddress(a: NodeConfig, b: NodeConfig): boolean {
  return a.address === b.address && a.netns === b.netns;
}
