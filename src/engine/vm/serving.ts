/**
 * Whether a primary may be heard, and whether it is: its gate opens when no other guest can know more than its own, and it hands over
 * when the VM's network reaches another member and not this one.
 */
import type { Milliseconds, NodeId } from '../../consensus/types.js';
import { unreadyTexts } from '../../guest/readiness.js';
import type { DataPlane, PlaneProgress } from '../../ports/data-plane.js';
import type { TransferOutcome } from '../members/handover.js';
import { LanWatch } from './lan-watch.js';
import type { LanWatchOptions } from './lan-watch.js';
import { successors } from './roster.js';
import type { Survey } from './roster.js';
import type { EnginePorts } from '../types.js';

export interface ServingPorts {
  readonly plane: DataPlane;
  readonly log: EnginePorts['log'];
  handOver(to: NodeId): void;
}

export class Serving {
  readonly lan: LanWatch;
  private readonly self: NodeId;
  private readonly options: LanWatchOptions;
  private readonly ports: ServingPorts;
  private movedAt: Milliseconds = 0;
  /** The guest has caught up in this view, and may not speak yet; 0: nothing waits. */
  private gateView = 0;

  constructor(self: NodeId, options: LanWatchOptions, ports: ServingPorts) {
    this.self = self;
    this.options = options;
    this.ports = ports;
    this.lan = new LanWatch(options);
  }

  /** The guest has caught up in this view. What else has come with that is looked at before openGate. */
  caughtUp(view: number): void {
    this.gateView = view;
  }

  /** The guest has caught up, and would serve. */
  get waits(): boolean {
    return this.gateView !== 0;
  }

  guestLost(): void {
    this.gateView = 0;
  }

  /** No other guest can know more than this one. */
  openGate(): void {
    if (this.gateView === 0) return;
    this.ports.plane.openGate(this.gateView);
    this.gateView = 0;
  }

  /** Why leadership is not handed to this member; null: nothing speaks against it here. `cut`: as in Readiness. */
  refuses(
    to: NodeId,
    now: Milliseconds,
    { others }: Survey,
    cut: readonly NodeId[] = [],
  ): TransferOutcome | null {
    const member = others.find(({ node }) => node === to);
    const own = member?.report?.faults[0];
    const fault = own ?? (cut.includes(to) ? 'PEER_LINK_DOWN' : undefined);
    if (fault !== undefined) {
      const reason = `${fault}: replica ${to} is not ready: ${unreadyTexts[fault]}`;
      return { ok: false, to, reason, code: 'TRANSFER_REFUSED' };
    }
    if (member?.witness === true || this.lan.hearingInstead(to, now).length === 0) return null;
    const reason = "LAN_SILENT: the VM's network does not reach it";
    return { ok: false, to, reason, code: 'TRANSFER_REFUSED' };
  }

  tick(now: Milliseconds, { framesHeard, gate }: PlaneProgress, busy: boolean, survey: Survey): void {
    // A witness has no tap.
    if (survey.own.witness) return;
    this.lan.heard(this.self, framesHeard, now);
    if (gate === 'open' && !busy) this.leaveSilentLan(now, survey);
  }

  /** Clients that cannot reach this primary can reach another member. */
  private leaveSilentLan(now: Milliseconds, survey: Survey): void {
    if (now - this.movedAt < this.options.deafMs) return;
    const { log } = this.ports;
    const to = this.lan
      .hearingInstead(this.self, now)
      .find((peer) => successors(survey).some(({ node }) => node === peer));
    if (to === undefined) return;
    this.movedAt = now;
    log('warn', "LAN_SILENT: the VM's network does not reach this replica, and reaches another", { to });
    this.ports.handOver(to);
  }
}
