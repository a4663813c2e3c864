/** Recognises a cluster that was made without `--host`. */
import { isLoopback } from '../../lib/loopback.js';
import type { ClusterConfig } from './config.js';

/** A node without `ssh` may still be on another machine, if it has an address of a real network. */
export function isOnOneMachine({ nodes }: ClusterConfig): boolean {
  return nodes.every(({ ssh, netns, address }) => ssh === null && (netns !== null || isLoopback(address)));
}
