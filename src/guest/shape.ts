/**
 * The VM's shape: its memory, vCPUs, disks and NICs. A change waits in the cluster record until the next cold
 * boot.
 *
 * The primary then commits the new shape instead of booting. Every member restarts with that shape, and the
 * next primary boots the VM. Members with different shapes refuse each other's connections, so no checkpoint
 * or failover crosses a change.
 *
 * A disk or NIC can also be added without a boot (src/engine/vm/hot-plug.ts).
 */
import type { View } from '../wire/viewstamp.js';

export interface Shape {
  /** Equal for members whose guests have the same devices. */
  readonly id: string;
  /** The VM's encoded hardware (src/api/directory/vm-shape.ts), which this module does not interpret. */
  readonly spec: string;
}

export interface ShapeOrder {
  /** Of two hardware changes, the later view wins, and within a view the higher `count`. */
  readonly view: View;
  readonly count: number;
  readonly current: Shape;
  /** The virtual hardware that takes effect at the next cold boot; null: no change is pending. */
  readonly next: Shape | null;
  /** Ids of the hardware configurations that `current` has replaced, the newest first. */
  readonly earlier: readonly string[];
  /** Absent: `current` has come with a boot. */
  readonly hotPlug?: HotPlugState;
}

export interface HotPlugState {
  /** The id of the shape that lacks the device. */
  readonly from: string;
  /** The VM's guest has the device, and serves. */
  readonly isComplete: boolean;
}

/** Sent in the handshake by a member that runs with the virtual hardware `order.current`. */
export interface ShapeOffer {
  readonly order: ShapeOrder;
  readonly view: View;
}

export type OrderBody = Omit<ShapeOrder, 'view' | 'count'>;

const earlierMax = 8;

export function isLaterOrder(one: ShapeOrder | undefined, than: ShapeOrder | undefined): one is ShapeOrder {
  if (one === undefined || than === undefined) return one !== undefined;
  return (one.view - than.view || one.count - than.count) > 0;
}

/**
 * Returns the virtual hardware that the next cold boot changes to, if any. Editing the configuration while
 * the cluster is down cancels a pending change.
 */
export function pendingShape(order: ShapeOrder | undefined, ownId: string): Shape | null {
  return order?.current.id === ownId ? order.next : null;
}

export function orderOf(before: ShapeOrder | undefined, current: Shape, next: Shape | null): OrderBody {
  const earlier = before === undefined ? [] : [before.current.id, ...before.earlier];
  return {
    current,
    next: next?.id === current.id ? null : next,
    earlier: earlier.filter((id) => id !== current.id).slice(0, earlierMax),
    ...(before?.hotPlug && before.current.id === current.id && { hotPlug: before.hotPlug }),
  };
}

/** The order that gives the running VM, whose shape is `own`, the additional device of `current`. */
export function hotPlugOrder(
  before: ShapeOrder | undefined,
  own: Shape,
  { current, next }: Pick<ShapeOrder, 'current' | 'next'>,
): OrderBody {
  const earlier = [own.id, ...orderOf(before, own, null).earlier].filter((id) => id !== current.id);
  const hotPlug = { from: own.id, isComplete: false };
  return { current, next, earlier: earlier.slice(0, earlierMax), hotPlug };
}

/** Whether a member with the shape `ownId` takes part in a hot-plug that is under way, and has yet to restart. */
export function awaitsHotPlug(order: ShapeOrder | undefined, ownId: string | undefined): boolean {
  return order?.hotPlug?.isComplete === false && order.hotPlug.from === ownId;
}

/**
 * Returns the hardware change that a primary must commit before it may boot the VM, or null if there is none.
 */
export function orderBeforeBoot(order: ShapeOrder | undefined, own: Shape): OrderBody | null {
  if (order === undefined) return null;
  // The configuration of a majority was changed to this hardware while the cluster was down.
  if (order.current.id !== own.id) return orderOf(order, own, null);
  return order.next === null ? null : orderOf(order, order.next, null);
}

/**
 * Whether a member must restart with the virtual hardware `learned.current`. A member whose configuration was
 * edited since keeps the edit.
 */
export function followsOrder(known: ShapeOrder | undefined, learned: ShapeOrder, ownId: string): boolean {
  if (!isLaterOrder(learned, known) || learned.current.id === ownId) return false;
  return known?.current.id === ownId || learned.earlier.includes(ownId);
}

export interface OfferFacts {
  readonly known: ShapeOrder | undefined;
  readonly ownId: string;
  readonly view: View;
  readonly hasGuest: boolean;
}

/**
 * Decides what to do about a peer that connects with other virtual hardware.
 *
 * `adopt`: this member has missed a change. `supersede`: the change reached only a minority, and the VM has
 * continued without it in a later view. A running VM is never stopped for such a change. `join`: a hot-plug is
 * under way, and the member takes part in it.
 */
export function judgeOffer(
  { order, view }: ShapeOffer,
  own: OfferFacts,
): 'ignore' | 'adopt' | 'supersede' | 'join' {
  if (!isLaterOrder(order, own.known) || order.current.id === own.ownId) return 'ignore';
  if (awaitsHotPlug(order, own.ownId)) return 'join';
  return own.hasGuest && own.view > view ? 'supersede' : 'adopt';
}
