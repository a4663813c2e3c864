/**
 * Commits changes of the VM's shape (memory, vCPUs, disks and NICs) on a primary. The rules are in
 * src/guest/shape.ts.
 */
import {
  awaitsHotPlug,
  hotPlugOrder,
  orderBeforeBoot,
  type OrderBody,
  orderOf,
  pendingShape,
  type Shape,
  type ShapeOrder,
} from '../../guest/shape.js';
import type { View } from '../../wire/viewstamp.js';
import type { ChangeOutcome, SharedRecord } from '../members/shared-record.js';

export class ShapeChange {
  /** The virtual hardware that this process runs the VM with; null: the VM has none. */
  private readonly own: Shape | null;
  private readonly record: Pick<SharedRecord, 'current' | 'commit' | 'isStoredByMajority'>;
  private orders = 0;
  /** The view in which this primary has proposed to apply the pending hardware change. */
  private applyingIn: View | null = null;
  private replaced = false;

  constructor(own: Shape | null, record: Pick<SharedRecord, 'current' | 'commit' | 'isStoredByMajority'>) {
    this.own = own;
    this.record = record;
  }

  get order(): ShapeOrder | undefined {
    return this.record.current.shape;
  }

  get pending(): Shape | null {
    return this.own && pendingShape(this.order, this.own.id);
  }

  /** Stops all further decisions, because this process is about to restart with other virtual hardware. */
  retire(): void {
    this.replaced = true;
  }

  /** On the primary of `view`: stages the hardware `next` for the next cold boot. null cancels a change. */
  stage(next: Shape | null, view: View): Promise<ChangeOutcome> {
    if (this.own === null || this.isBusy(view)) return Promise.resolve('busy');
    return this.commit(orderOf(this.order, this.own, next), view);
  }

  /** On the primary of `view`: adds the additional device of `current` to the running VM. */
  hotPlug(shapes: Pick<ShapeOrder, 'current' | 'next'>, view: View): Promise<ChangeOutcome> {
    if (this.own === null || this.isBusy(view)) return Promise.resolve('busy');
    return this.commit(hotPlugOrder(this.order, this.own, shapes), view);
  }

  /** On the primary of `view`, whose guest has the device. It may be repeated until the record shows it. */
  completeHotPlug(view: View): void {
    const { order } = this;
    if (order?.hotPlug === undefined) return;
    void this.commit({ ...order, hotPlug: { ...order.hotPlug, isComplete: true } }, view);
  }

  /**
   * Called when the primary of `view` is about to boot the VM. Returns whether a hardware change must come
   * first.
   */
  precedesBoot(view: View): boolean {
    const { own, order, record } = this;
    if (own === null) return false;
    if (this.replaced || awaitsHotPlug(order, own.id)) return true;
    const due = orderBeforeBoot(order, own);
    if (order === undefined || due === null) return false;
    // Once a majority has stored the pending change, no later primary boots the old hardware.
    if (!record.isStoredByMajority({ shape: order })) return true;
    if (due.current.id !== own.id) this.applyingIn = view;
    void this.commit(due, view);
    return true;
  }

  private isBusy(view: View): boolean {
    return this.replaced || this.applyingIn === view || this.order?.hotPlug?.isComplete === false;
  }

  private commit(body: OrderBody, view: View): Promise<ChangeOutcome> {
    return this.record.commit({ shape: { ...body, view, count: ++this.orders } }, view);
  }
}
