/**
 * Translates between the consensus core and the data plane: effects that map to one command each, and the
 * log's progress as an event for the core.
 */
import type { Effect, Event, Milliseconds, NodeId } from '../consensus/types.js';
import type { DataPlane, PlaneProgress } from '../ports/data-plane.js';

export type PlaneEffect = Extract<
  Effect,
  {
    type: 'promise' | 'lead' | 'feed' | 'hold-input' | 'release-input' | 'surrender' | 'reclaim';
  }
>;

export type PlaneCommand =
  'promise' | 'lead' | 'feed' | 'holdInput' | 'releaseInput' | 'surrender' | 'reclaim';

export function command(plane: Pick<DataPlane, PlaneCommand>, effect: PlaneEffect): void {
  switch (effect.type) {
    case 'promise':
      return plane.promise(effect.view);
    case 'lead':
      return plane.lead(effect.view);
    case 'feed':
      return plane.feed(effect.peer, effect.view, effect.agreeOp);
    case 'hold-input':
      return plane.holdInput(effect.view);
    case 'release-input':
      return plane.releaseInput(effect.view);
    case 'surrender':
      return plane.surrender(effect.view);
    case 'reclaim':
      return plane.reclaim(effect.view);
  }
}

export function progressEvent(now: Milliseconds, progress: PlaneProgress): Event {
  const acked = new Map<NodeId, number>();
  progress.acked.forEach((op, node) => {
    if (op !== null) acked.set(node, op);
  });
  const { lastOp, durableOp, commitOp, base, committed, leaseEndsAt } = progress;
  return { type: 'progress', now, lastOp, durableOp, commitOp, base, committed, acked, leaseEndsAt };
}
