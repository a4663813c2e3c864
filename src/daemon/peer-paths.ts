/** How a child process of the daemon reaches the other members. */
import type { Destination } from '../adapters/control/tls.js';
import type { ReplicaEngine } from '../engine/replica.js';
import { pathsBetween } from '../paths/pairs.js';
import type { Members } from './state/members.js';

export interface PeerPaths {
  readonly name: string;
  readonly incarnation: number;
  readonly isReached: boolean;
  /** The preferred one first. */
  readonly paths: readonly Destination[];
}

export function peerPaths(members: Members, engine: ReplicaEngine): PeerPaths[] {
  const self = members.all.find(({ index }) => index === members.self.index) ?? members.self;
  return members.all
    .filter((peer) => peer !== self)
    .map((peer) => {
      const paths = pathsBetween(self, peer);
      return {
        name: peer.name,
        incarnation: peer.incarnation,
        isReached: engine.vm.roster.isReachable(peer.index),
        // As for the control connection, routing chooses the source address of a pair's only path.
        paths: paths.map(({ from, to }) => ({ from: paths.length > 1 ? from : null, to, port: peer.port })),
      };
    });
}
