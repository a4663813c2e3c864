/**
 * Marks the primary's guest as having the newest state, and lets a marked guest that has outlived its daemon
 * continue. The rules are in src/guest/adoption.ts.
 */
import type { Milliseconds, NodeId } from '../../consensus/types.js';
import { whyStale } from '../../guest/adoption.js';
import { countOnAdoption, countOnClaim, decodeInSync, encodeInSync } from '../../guest/in-sync.js';
import { bounds } from '../../lib/bounds.js';
import { entryKinds } from '../../ports/data-plane.js';
import type { DataPlane, PlaneEvent } from '../../ports/data-plane.js';
import type { GuestMark } from '../../ports/guest.js';
import { adoptionProtocol } from '../../wire/engine-mail.js';
import type { View } from '../../wire/viewstamp.js';
import type { Peers } from '../members/peers.js';
import type { EngineOptions, EnginePorts } from '../types.js';
import type { LeadingFacts } from './boots.js';
import type { DiskRecord } from './disk-record.js';
import type { GuestKeeper } from './guest-keeper.js';
import type { GuestQueue } from './guest-queue.js';

export interface AdoptionPorts extends Pick<EnginePorts, 'guest' | 'log' | 'protocolOf'> {
  readonly plane: Pick<DataPlane, 'propose'>;
  readonly keeper: Pick<GuestKeeper, 'mark' | 'runs' | 'has' | 'send'>;
  readonly queue: Pick<GuestQueue, 'enqueue' | 'stop'>;
  readonly peers: Pick<Peers, 'connected'>;
  /** null: the VM has no disks. */
  readonly disks: Pick<DiskRecord, 'content' | 'note'> | null;
}

export class Adoption {
  private readonly options: EngineOptions;
  private readonly ports: AdoptionPorts;
  /** The newest view for which the log has delivered an entry for the in-sync set. */
  private servedView: View = 0;
  /** The view of the last proposal, and when to repeat it. A proposal may be dropped. */
  private proposed = { view: 0, againAt: 0 };

  constructor(options: EngineOptions, ports: AdoptionPorts) {
    this.options = options;
    this.ports = ports;
  }

  /** At the daemon's start, adopts or stops the guest that the previous daemon has left. */
  start(): void {
    const { guest, keeper, queue, log } = this.ports;
    const orphan = guest?.survival?.orphan ?? null;
    if (orphan === null) return;
    const why = orphan.mark === null ? "it was not the primary's" : this.whyNot(orphan.mark);
    if (orphan.mark !== null && why === null) return keeper.send({ type: 'found', mark: orphan.mark });
    log('info', 'the previous daemon left a guest that cannot be adopted, so it is stopped', { why });
    guest?.survival?.mark(null);
    queue.enqueue((runner) => queue.stop(runner));
  }

  /**
   * Handles a committed log entry for the in-sync set. `leads`: this replica proposed it. Returns whether the
   * entry defines that set, and does not merely record that its primary is about to serve.
   */
  onEntry({ op, view, payload }: Extract<PlaneEvent, { type: 'control' }>, leads: boolean): boolean {
    const { keeper } = this.ports;
    const count = decodeInSync(payload)?.count;
    this.servedView = view;
    keeper.send({ type: 'served', view });
    if (count === countOnAdoption) keeper.send({ type: 'adoption', op, view, own: leads });
    return count !== countOnClaim && (count !== countOnAdoption || this.options.release !== 'immediate');
  }

  /**
   * Proposes that the guest adopted from the previous daemon resume, or drops it. Called on a primary when no
   * member has a better guest.
   */
  resume(facts: LeadingFacts): void {
    const { keeper } = this.ports;
    if (!this.hasConsistentDisks || (keeper.mark !== null && this.isOvertaken(keeper.mark)))
      return keeper.send({ type: 'dropped' });
    keeper.send({ type: 'leads', view: facts.view });
    if (keeper.mark?.view === facts.view) this.propose(facts, countOnAdoption);
  }

  /**
   * Returns whether the guest may serve. Called on a primary whose guest is the VM.
   *
   * A guest adopted after a daemon restart skips the log. So a guest is marked as adoptable only once it has
   * `caughtUp` with the input of earlier views, which clients may have seen acknowledged.
   */
  serve(facts: LeadingFacts, caughtUp: boolean): boolean {
    const { keeper } = this.ports;
    const { holdsAllOutput, core } = this.options;
    const { view } = facts;
    if (keeper.has('passive')) return false;
    if (this.mayServeUnclaimed) {
      keeper.send({ type: 'served', view: Infinity });
      return true;
    }
    const others = core.members.filter((id) => id !== core.self);
    const mayMark = holdsAllOutput || keeper.mark !== null || this.allKnowClaims(others);
    if (caughtUp && mayMark && keeper.mark?.view !== view) keeper.send({ type: 'leads', view });
    if (holdsAllOutput || this.servedView === view) return true;
    if (caughtUp && keeper.runs) this.propose(facts, countOnClaim);
    return false;
  }

  /**
   * Whether guests may serve without a log entry that announces it. If output is not held, a member with an
   * older release serves without any entry, so a guest's adoption mark does not prove that it has the newest
   * state.
   */
  private get mayServeUnclaimed(): boolean {
    return !this.options.holdsAllOutput && !this.allKnowClaims([...this.ports.peers.connected]);
  }

  /**
   * Whether a member with an older release may have served, unrecorded in the log, while this one was down.
   */
  private isOvertaken({ view }: GuestMark): boolean {
    const { disks } = this.ports;
    return this.mayServeUnclaimed || (!this.options.holdsAllOutput && (disks?.note.servedView ?? 0) > view);
  }

  private allKnowClaims(members: readonly NodeId[]): boolean {
    return members.every((member) => this.ports.protocolOf(member) >= adoptionProtocol);
  }

  private get hasConsistentDisks(): boolean {
    return (this.ports.disks?.content ?? 'whole') === 'whole';
  }

  private whyNot(mark: GuestMark): string | null {
    const { tail, setEntries = [], baseView = 0, reshaped } = this.options;
    if (reshaped === true) return "the VM's hardware has changed";
    return this.hasConsistentDisks
      ? whyStale(mark, { tail, setEntries, baseView })
      : 'its disks have changed';
  }

  private propose({ now, view }: { readonly now: Milliseconds; readonly view: View }, count: number): void {
    if (view === this.proposed.view && now < this.proposed.againAt) return;
    this.proposed = { view, againAt: now + bounds.silentReports * this.options.reportIntervalMs };
    this.ports.plane.propose(entryKinds.inSync, encodeInSync({ members: [this.options.core.self], count }));
  }
}
