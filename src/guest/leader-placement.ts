/**
 * Leader placement: decides whether the primary should transfer leadership to a better suited member.
 *
 * | The primary's host | Leadership moves to |
 * | --- | --- |
 * | is loaded to `highPercent` or more | a member loaded to `lowPercent` or less, of any priority |
 * | otherwise | a member of higher priority, loaded to `lowPercent` or less if load counts |
 *
 * Leadership cannot oscillate while the facts are constant, for three reasons. Each member reports its own
 * priority, so all see the same order. A host that was left because of its load is no target until that load
 * has fallen from `highPercent` to `lowPercent`. And the load excludes this VM's own, which would move with
 * leadership. `sustainMs` and `cooldownMs` damp the effect of changing facts.
 */
import type { Milliseconds, NodeId } from '../consensus/types.js';
import { assert } from '../lib/assert.js';
import type { HostOffer } from '../wire/placement-mail.js';

export interface PlacementOptions {
  /** A member must be better suited for this long without interruption. */
  readonly sustainMs: Milliseconds;
  /** No transfer starts for this long after this replica has become primary, or has attempted a transfer. */
  readonly cooldownMs: Milliseconds;
  /** The thresholds for the hosts' load; null: placement ignores load. */
  readonly load: { readonly highPercent: number; readonly lowPercent: number } | null;
}

export interface Candidate extends HostOffer {
  readonly node: NodeId;
  /** The member could become primary now, or after one checkpoint. */
  readonly ready: boolean;
}

export interface PlacementFacts {
  readonly view: number;
  readonly own: HostOffer;
  /** Healthy members that can run the guest, and have recently reported their priority and load. */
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
    if (view !== this.view) this.startCooldown(now);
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
    if (best !== undefined) this.startCooldown(now);
    return best ?? null;
  }

  private startCooldown(now: Milliseconds): void {
    this.staysUntil = now + this.options.cooldownMs;
    this.betterSince.clear();
  }

  /**
   * Returns the move to `to`, if that member is better suited. If load counts, a host with an unknown load is
   * never a target, and the primary does not treat its own unknown load as high.
   */
  private moveTo(to: Candidate, own: HostOffer): Move | null {
    const { load } = this.options;
    if (load !== null && (to.loadPercent ?? Infinity) > load.lowPercent) return null;
    if (load !== null && (own.loadPercent ?? 0) >= load.highPercent) return { to, cause: 'load' };
    return to.priority > own.priority ? { to, cause: 'priority' } : null;
  }
}
