/** The schedule and the repository of a cluster whose daemons need not run. */
import type { NodeConfig } from '../../api/config/config.js';
import { later, type ScheduleOrder } from '../../guest/schedule.js';
import { isHere } from '../../hosts/launch.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';

/** The newest order that the hosts in reach have stored, and the one of them that is best asked about its target. */
export async function storedOrder(
  { config, host }: OpenCluster,
  nodesAsked: readonly NodeConfig[] = config.nodes,
): Promise<{ order: ScheduleOrder; node: NodeConfig } | null> {
  const asked = await Promise.allSettled(
    nodesAsked.map(async (node) => ({ node, order: (await host(node.name).targets()).schedule })),
  );
  const answers = asked.flatMap((one) => (one.status === 'fulfilled' ? [one.value] : []));
  const order = answers.map((one) => one.order).reduce(later, undefined);
  const nodes = answers.map(({ node }) => node);
  return order === undefined
    ? null
    : { order, node: nodes.find(isHere) ?? nodes.find(({ vm }) => vm) ?? nodes[0]! };
}
