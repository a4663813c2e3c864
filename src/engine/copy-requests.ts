/** Copies that output waits for: asked for one at a time and not too often. Whoever was asked in vain lets another go first. */
import type { Milliseconds, NodeId } from '../consensus/types.js';
import { bounds } from '../lib/bounds.js';

export class CopyRequests {
  private readonly sync: (peer: NodeId, reason: 'asked' | 'turn') => void;
  private askedAt: Milliseconds = -Infinity;
  /** How often each member was asked for and has not become a copy. */
  private readonly inVain = new Map<NodeId, number>();

  constructor(sync: (peer: NodeId, reason: 'asked' | 'turn') => void) {
    this.sync = sync;
  }

  forget(): void {
    this.askedAt = -Infinity;
    this.inVain.clear();
  }

  copied(peer: NodeId): void {
    this.askedAt = -Infinity;
    this.inVain.delete(peer);
  }

  isDue(now: Milliseconds): boolean {
    return now - this.askedAt >= bounds.releaseRetryMs;
  }

  /** `order`: as for sort, among those who were asked in vain as often. */
  ask(
    candidates: readonly NodeId[],
    now: Milliseconds,
    order: (a: NodeId, b: NodeId) => number,
    reason: 'asked' | 'turn' = 'asked',
  ): void {
    const inVain = (peer: NodeId): number => this.inVain.get(peer) ?? 0;
    const [next] = [...candidates].sort((a, b) => inVain(a) - inVain(b) || order(a, b));
    if (next === undefined) return;
    this.askedAt = now;
    this.inVain.set(next, inVain(next) + 1);
    this.sync(next, reason);
  }
}
