/**
 * Commits changes of the VM's CD-ROM images on a primary, and ties a rescue image to one boot. Each member
 * then applies them (src/engine/sessions/machine-change.ts).
 */
import { type Media, type MediaOrder, mediaWith } from '../../guest/media.js';
import type { Op, View } from '../../wire/viewstamp.js';
import type { ChangeOutcome, SharedRecord } from '../members/shared-record.js';
import type { MachineChange } from '../sessions/machine-change.js';
import type { GuestKeeper } from './guest-keeper.js';

export interface MediaPorts {
  readonly record: Pick<SharedRecord, 'current' | 'commit' | 'isStoredByMajority'>;
  readonly keeper: Pick<GuestKeeper, 'history' | 'runs'>;
  readonly machine: () => Pick<MachineChange, 'state' | 'isPending'>;
}

export class MediaOrders {
  private readonly ports: MediaPorts;
  private orders = 0;
  /** The order that this primary has made for the boot that follows `bootOp`. */
  private forBoot: { readonly bootOp: Op; readonly order: MediaOrder } | null = null;

  constructor(ports: MediaPorts) {
    this.ports = ports;
  }

  get current(): Media {
    return mediaWith(this.ports.record.current.media, this.ports.machine().state.drives);
  }

  /** On the primary of `view`. */
  async change(edit: (media: Media) => Partial<Media>, view: View): Promise<ChangeOutcome> {
    // A member that crashes halfway recognises a change only by comparing it with an earlier order.
    if (this.ports.record.current.media === undefined) {
      const outcome = await this.commit(this.orderOf({}, view));
      if (outcome !== 'done') return outcome;
    }
    return this.commit(this.orderOf(edit(this.current), view));
  }

  /** Called when the primary of `view` is about to boot the VM. Returns whether a change must come first. */
  precedesBoot(view: View): boolean {
    const { record, keeper, machine } = this.ports;
    const { bootOp } = keeper.history;
    const { forBoot } = this;
    const { rescue, nextRescue } = this.current;
    if (forBoot?.order.view === view && forBoot.bootOp === bootOp) {
      if (record.isStoredByMajority({ media: forBoot.order })) return machine().isPending;
      void this.commit(forBoot.order);
      return true;
    }
    if (rescue === null && nextRescue === null) return machine().isPending;
    this.forBoot = { bootOp, order: this.orderOf({ rescue: nextRescue, nextRescue: null }, view) };
    return true;
  }

  /**
   * Called on the primary of `view` while its guest is the VM. A boot that was prepared may not have happened,
   * because a member has returned with the running guest. The record is then corrected.
   */
  followGuest(view: View): void {
    const { keeper, machine, record } = this.ports;
    if (!keeper.runs || record.current.media === undefined) return;
    this.forBoot = null;
    const image = machine().state.rescue;
    if (image === (this.current.rescue?.image ?? null)) return;
    void this.commit(this.orderOf({ rescue: image === null ? null : { image, label: '' } }, view));
  }

  private orderOf(change: Partial<Media>, view: View): MediaOrder {
    return { ...this.current, ...change, view, count: ++this.orders, edits: 0 };
  }

  private commit(media: MediaOrder): Promise<ChangeOutcome> {
    return this.ports.record.commit({ media }, media.view);
  }
}
