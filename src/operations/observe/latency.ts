/** A replica's latency totals. */
import type { Latencies } from '../../api/admin/latencies.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';

/** Errors: those of Host.ask. */
export function readLatencies(cluster: OpenCluster, node: string): Promise<Latencies> {
  return cluster.host(node).ask('latencies', {});
}
