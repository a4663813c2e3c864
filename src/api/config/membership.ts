/** Converts between the replicated membership (src/wire/membership.ts) and the nodes of a configuration. */
import { bounds } from '../../lib/bounds.js';
import { FalconError } from '../../lib/errors.js';
import { compareVersions, firstVersion, type Member, type Membership } from '../../wire/membership.js';
import { type ClusterConfig, type NodeConfig, parseConfig } from './config.js';
import type { FormerNode } from './membership-config.js';
import { cardsOf } from './vm-config.js';

export type { Membership };

type Seated = Pick<ClusterConfig, 'nodes' | 'membership'>;

/** A survivor's state, from which `falcon recover` reports what may be lost. */
export interface SurvivorState {
  /** It is the only member already: an earlier run got that far. */
  readonly recovered: boolean;
  readonly guest: 'in-sync' | 'out-of-sync' | 'none';
  /** When it last received a heartbeat (ISO 8601); null: not since its start. */
  readonly heardPrimaryAt: string | null;
}

/** -1: there is no such node. */
export function idOf({ nodes, membership }: Seated, name: unknown): number {
  const index = nodes.findIndex((node) => node.name === name);
  return index < 0 ? -1 : (membership?.ids[nodes[index]!.name] ?? index);
}

/** A removed member leaves a gap. */
export function nodesById(config: Seated): (NodeConfig | undefined)[] {
  const ids = config.nodes.map(({ name }) => idOf(config, name));
  return Array.from({ length: Math.max(...ids) + 1 }, (_unused, id) => config.nodes[ids.indexOf(id)]);
}

/** The id itself for a member that has been removed. */
export function nameOf(config: Seated, id: number): string {
  return nodesById(config)[id]?.name ?? String(id);
}

export function membershipOf(config: Seated): Membership {
  const { recoveries, view, count } = config.membership ?? firstVersion;
  const members = nodesById(config).flatMap((node, id): Member[] => {
    if (node === undefined) return [];
    const role = node.name === config.membership?.learner ? 'learner' : 'voter';
    return [{ ...describeMember(node), id, incarnation: node.incarnation, role }];
  });
  return { recoveries, view, count, retired: config.membership?.retired ?? 0, members };
}

/** Where a host keeps its disks is of no concern to the others. */
export function describeMember(node: NodeConfig): Pick<Member, 'name' | 'witness' | 'host'> {
  const { name, vm, address, fallbacks, port, netns, rdma, ssh, bridges } = node;
  return {
    name,
    witness: !vm,
    host: { address, port, netns, rdma, ssh, bridges, ...(fallbacks && { fallbacks }) },
  };
}

/** Returns `config` itself unless `membership` is newer. Nodes that stay keep their settings. Errors: CONFIG_INVALID. */
export function withMembership(config: ClusterConfig, membership: Membership | null): ClusterConfig {
  if (membership === null || compareVersions(membership, config.membership ?? firstVersion) <= 0)
    return config;
  const { members, recoveries, view, count, retired } = membership;
  const nodes = members.map((member) => nodeOf(config, member));
  const ids = Object.fromEntries(members.map(({ name, id }) => [name, id]));
  const learner = members.find(({ role }) => role === 'learner')?.name ?? null;
  const former = [...(config.membership?.former ?? []), ...config.nodes]
    .filter((one) => !nodes.some((node) => succeeds(node, one)))
    .map(({ name, address, port, netns, ssh }) => ({ name, address, port, netns, ssh }))
    .slice(-bounds.formerMembersMax);
  const section = { recoveries, view, count, retired, ids, learner, former };
  return parseConfig({ ...config, nodes, membership: section });
}

/** The configuration as it would be with a new member, for a rehearsal. Errors: CHANGE_REFUSED, CONFIG_INVALID. */
export function withLearner(config: ClusterConfig, node: NodeConfig): ClusterConfig {
  const { members, ...version } = membershipOf(config);
  const seats = Array.from({ length: bounds.nodesMax }, (_unused, id) => id);
  const id = seats.find((free) => members.every((member) => member.id !== free));
  if (id === undefined)
    throw new FalconError('CHANGE_REFUSED', `a cluster has ${bounds.nodesMax} members at most`);
  const ids = Object.fromEntries([...members, { ...node, id }].map((one) => [one.name, one.id]));
  const membership = { ...version, ids, learner: node.name, former: [] };
  return parseConfig({ ...config, nodes: [...config.nodes, node], membership });
}

type Unchecked = Readonly<Record<string, unknown>>;

/** Only what `describeMember` sends is taken from a peer: paths are each host's own affair. */
function nodeOf(config: ClusterConfig, { name, incarnation, witness, host }: Member): Unchecked {
  const known = config.nodes.find((node) => node.name === name);
  if (known !== undefined && known.incarnation >= incarnation) return known;
  const { address, fallbacks, port, netns, rdma, ssh } = host;
  const bridges = fitted(config, host['bridges']);
  const own = known ?? (witness ? {} : usualStorage(config));
  return { ...own, name, incarnation, vm: !witness, address, fallbacks, port, netns, rdma, ssh, bridges };
}

/** A new server keeps its disks where the others do. */
export function usualStorage({ nodes }: ClusterConfig): Pick<NodeConfig, 'storage'> {
  const storage = nodes.find((node) => node.storage !== undefined)?.storage;
  return storage === undefined ? {} : { storage };
}

/** A member that was away may not know yet that the VM's NICs have changed. It learns that next. */
function fitted({ vm, nodes }: ClusterConfig, bridges: unknown): unknown {
  if (!Array.isArray(bridges) || bridges.length === 0) return bridges;
  const usual = nodes.find((node) => node.bridges.length > 0)?.bridges ?? [];
  return cardsOf(vm).map((_card, at): unknown => bridges[at] ?? usual[at]);
}

function succeeds(node: Unchecked, { name, address, port }: FormerNode): boolean {
  return node['name'] === name || (node['address'] === address && node['port'] === port);
}

/** With enough of a node to stop its replica. */
export function formerNodes({ nodes, membership }: Seated): NodeConfig[] {
  return (membership?.former ?? []).map((former) => ({ ...nodes[0]!, fallbacks: undefined, ...former }));
}

/** Whether `later` has a newer membership than `config`, without this node. */
export function isRemovedBy(later: Seated, config: Seated, node: string): boolean {
  const newer = compareVersions(later.membership ?? firstVersion, config.membership ?? firstVersion) > 0;
  return newer && idOf(later, node) < 0;
}

/** Why replicas keep no rings for further members; null: they do. */
export function whyFixedSize({ fleet, log }: Pick<ClusterConfig, 'fleet' | 'log'>): string | null {
  if (fleet) return "the members of a fleet's manager do not change";
  if (log.ringBytes <= bounds.spareRingMaxBytes) return null;
  return `log.ringBytes is above ${bounds.spareRingMaxBytes}, so replicas keep no rings for further members`;
}
