/**
 * Leader placement: whether the primary should transfer leadership to a member that suits better.
 *
 * | The primary's host | Moves to |
 * | --- | --- |
 * | is loaded to `highPercent` or more | a member loaded to `lowPercent` or less, of any priority |
 * | otherwise | a member of higher priority, loaded to `lowPercent` or less if load counts |
 *
 * Leadership cannot oscillate on constant facts: each member states its own priority, so all see one order; a host that
 * was left for its load is no target until that has fallen through the gap between the two thresholds; and the load
 * leaves out this VM's own, which would move with it. Changing facts are damped by `sustainMs` and `cooldownMs`.
 */
import type { Milliseconds, NodeId } from '../consensus/types.js';
import { assert } from '../lib/assert.js';
import type { HostOffer } from '../wire/placement-mail.js';

export interface PlacementOptions {
  /** A member must suit better for so long without a break. */
  readonly sustainMs: Milliseconds;
  /** After this replica has become primary, or has tried a transfer, it stays for so long. */
  readonly cooldownMs: Milliseconds;
  /** null: load does not count. */
  readonly load: { readonly highPercent: number; readonly lowPercent: number } | null;
}

export interface Candidate extends HostOffer {
  readonly node: NodeId;
  /** It could take over now, or after one checkpoint. */
  readonly ready: boolean;
}

export interface PlacementFacts {
  readonly view: number;
  readonly own: HostOffer;
  /** Healthy members that can run the guest, and whose offer is fresh. */
  readonly candidates: readonly Candidate[];
  /** The VM serves with full protection, and no planned work is under way. */
  readonly calm: boolean;
}

export interface Move {
  readonly to: Candidate;
  readonly cause: 'priority' | 'load';
}

export class LeaderPlacement {
  private readonly options: PlacementOptions;
  private view: number | null = null;
  private staysUntil: Milliseconds = Infinity;
  private readonly betterSince = new Map<NodeId, Milliseconds>();

  constructor(options: PlacementOptions) {
    assert(
      options.load === null || options.load.lowPercent < options.load.highPercent,
      'the thresholds leave a gap',
    );
    this.options = options;
  }

  /** To be called at regular intervals. `facts` is null while this replica is not the primary. */
  look(now: Milliseconds, facts: PlacementFacts | null): Move | null {
    const view = facts?.view ?? null;
    if (view !== this.view) this.rest(now);
    this.view = view;
    if (facts === null) return null;
    const moves = facts.candidates.flatMap((to) => this.moveTo(to, facts.own) ?? []);
    for (const node of this.betterSince.keys())
      if (!moves.some(({ to }) => to.node === node)) this.betterSince.delete(node);
    for (const { to } of moves) if (!this.betterSince.has(to.node)) this.betterSince.set(to.node, now);
    if (!facts.calm || now < this.staysUntil) return null;
    const [best] = moves
      .filter(({ to }) => to.ready && now - this.betterSince.get(to.node)! >= this.options.sustainMs)
      .sort((a, b) => b.to.priority - a.to.priority || (a.to.loadPercent ?? 0) - (b.to.loadPercent ?? 0));
    if (best !== undefined) this.rest(now);
    return best ?? null;
  }

  private rest(now: Milliseconds): void {
    this.staysUntil = now + this.options.cooldownMs;
    this.betterSince.clear();
  }

  /** An unknown load is no reason to leave, and no place to go to. */
  private moveTo(to: Candidate, own: HostOffer): Move | null {
    const { load } = this.options;
    if (load !== null && (to.loadPercent ?? Infinity) > load.lowPercent) return null;
    if (load !== null && (own.loadPercent ?? 0) >= load.highPercent) return { to, cause: 'load' };
    return to.priority > own.priority ? { to, cause: 'priority' } : null;
  }
}
