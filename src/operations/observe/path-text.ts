/** The paths between members, as their status has them. */
import type { PeerStatus, ReplicaStatus } from '../../api/admin/status.js';
import type { PathStatus } from '../../paths/pairs.js';

export interface PairPaths {
  readonly node: string;
  readonly peer: string;
  readonly isConnected: boolean;
  readonly paths: readonly PathStatus[];
}

/** The paths of a peer that are worth showing: none if there is only one. */
export function shownPaths({ paths = [] }: PeerStatus): readonly PathStatus[] {
  return paths.length > 1 ? paths.filter(({ state }) => state !== 'unused') : [];
}

/** Each pair that has several paths, once. The member that comes later dials, and has the newer state. */
export function pairPaths(rows: readonly ReplicaStatus[]): PairPaths[] {
  const pairs = new Map<string, PairPaths>();
  for (const { node, peers } of rows.toSorted((a, b) => a.index - b.index)) {
    for (const peer of peers) {
      const paths = shownPaths(peer);
      const isConnected = paths.some(({ state }) => state === 'active');
      if (paths.length > 0)
        pairs.set([node, peer.name].sort().join(' '), { node, peer: peer.name, isConnected, paths });
    }
  }
  return [...pairs.values()];
}

/** A sentence for each dead path between members that are still connected. */
export function deadPathTexts(rows: readonly ReplicaStatus[]): string[] {
  return pairPaths(rows).flatMap(({ node, peer, isConnected, paths }) => {
    const dead = isConnected ? paths.filter(({ state }) => state === 'down') : [];
    // RDMA is down with the network below it.
    const named = dead.filter(
      ({ fabric, to }) => fabric !== 'verbs' || dead.filter((one) => one.to === to).length === 1,
    );
    return named.map(
      ({ fabric, from, to }) =>
        `the ${fabric === 'verbs' ? 'RDMA ' : ''}path from ${node} (${from}) to ${peer} (${to}) is down`,
    );
  });
}
