/**
 * Marks the primary's guest as having the newest state, and lets a marked guest that has outlived its daemon
 * continue. A guest that cannot be adopted yet is kept. The rules are in src/guest/adoption.ts.
 */
import type { Milliseconds } from '../../consensus/types.js';
import { isUnprovable, type RecoveredFacts, whyObsolete } from '../../guest/adoption.js';
import type { BootableSet } from '../../guest/bootable-set.js';
import type { EndReason } from '../../guest/disruptions.js';
import {
  countOnAdoption,
  countOnClaim,
  decodeInSync,
  encodeInSync,
  type InSyncEntry,
} from '../../guest/in-sync.js';
import { messageOf } from '../../lib/errors.js';
import { bounds } from '../../lib/bounds.js';
import { type DataPlane, entryKinds, type PlaneEvent } from '../../ports/data-plane.js';
import type { AdoptionOutcome, GuestCallbacks, GuestMark } from '../../ports/guest.js';
import type { View } from '../../wire/viewstamp.js';
import type { Peers } from '../members/peers.js';
import type { EngineOptions, EnginePorts } from '../types.js';
import type { LeadingFacts } from './boots.js';
import type { DiskRecord } from './disk-record.js';
import type { GuestKeeper } from './guest-keeper.js';
import type { GuestQueue } from './guest-queue.js';

export interface AdoptionPorts extends Pick<EnginePorts, 'guest' | 'log'> {
  readonly plane: Pick<DataPlane, 'propose'>;
  readonly keeper: Pick<GuestKeeper, 'state' | 'mark' | 'runs' | 'has' | 'send' | 'end' | 'callbacks'>;
  readonly queue: Pick<GuestQueue, 'enqueue'>;
  readonly peers: Pick<Peers, 'connected'>;
  /** null: the VM has no disks. */
  readonly disks: Pick<DiskRecord, 'content' | 'note' | 'checkUnedited'> | null;
  readonly bootable: () => BootableSet;
  readonly now: () => Milliseconds;
  readonly requestTick: () => void;
}

export class Adoption {
  private readonly options: EngineOptions;
  private readonly ports: AdoptionPorts;
  /** The newest view for which the log has delivered an entry for the in-sync set. */
  private servedView: View = 0;
  /** The view of the last proposal, and when to repeat it. A proposal may be dropped. */
  private proposed = { view: 0, againAt: 0 };
  /** For the guest that the previous daemon has left; null: this daemon cannot adopt one. */
  private callbacks: GuestCallbacks | null = null;
  /** When the pending attempt to attach began; null: there is none. */
  private attemptedAt: Milliseconds | null = null;
  private retryAt: Milliseconds = -Infinity;
  private blocker: string | null = null;

  constructor(options: EngineOptions, ports: AdoptionPorts) {
    this.options = options;
    this.ports = ports;
  }

  /** Why the guest that the previous daemon has left cannot be resumed; null: it can, or there is none. */
  get obstacle(): string | null {
    return this.ports.keeper.state.phase === 'adopted' ? this.blocker : null;
  }

  /**
   * At the daemon's start, stops the guest that the previous daemon has left if it is proven to be of no use.
   * Any other is not touched before the first tick, since the start may still fail.
   */
  start(): void {
    const { guest, keeper } = this.ports;
    const orphan = guest?.survival?.orphan ?? null;
    if (orphan === null) return;
    // No mark names a later view than this member has promised.
    const mark = orphan.mark === 'unknown' ? { view: this.options.hardState.view, bootOp: 0 } : orphan.mark;
    keeper.send({ type: 'found', mark });
    const reason = this.whyUseless(orphan.mark);
    if (reason !== null) return keeper.end(reason);
    const callbacks = keeper.callbacks(mark!.bootOp);
    guest?.survival?.watch(callbacks.onExit);
    if (orphan.mark === 'unknown' || !isUnprovable(mark!, this.recovered)) this.callbacks = callbacks;
    else this.block('the log lacks the entries that would show whether another guest has served since');
  }

  /** Attaches to the guest that the previous daemon has left, and repeats that until it succeeds. */
  tick(now: Milliseconds): void {
    const { keeper, queue } = this.ports;
    const { state } = keeper;
    const { callbacks } = this;
    if (state.phase !== 'adopted' || state.attached || callbacks === null) return;
    if (now >= (this.attemptedAt ?? Infinity) + this.options.readiness.hangMs)
      this.block('its QEMU does not respond');
    if (this.attemptedAt !== null || now < this.retryAt) return;
    this.attemptedAt = now;
    queue.enqueue(async ({ survival }) => {
      const blocked = (error: unknown): AdoptionOutcome => ({ type: 'blocked', detail: messageOf(error) });
      this.onAttempt(await survival!.adopt(callbacks).catch(blocked));
    });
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
   * Proposes that the guest adopted from the previous daemon resume. Called on a primary when no member has a
   * better guest.
   */
  resume(facts: LeadingFacts): void {
    const { keeper, disks, guest, bootable } = this.ports;
    const { state, mark } = keeper;
    const servedView = this.options.holdsAllOutput ? 0 : (disks?.note.servedView ?? 0);
    if (servedView > (mark?.view ?? Infinity)) return keeper.end({ cause: 'stale', view: servedView });
    if (state.phase !== 'adopted' || !state.attached) return;
    const paused = this.proposed.view === facts.view ? null : (guest?.survival?.pausedFiles() ?? null);
    if (paused !== null) disks?.checkUnedited(paused);
    if (!this.hasConsistentDisks) return keeper.end({ cause: 'disks-changed' });
    this.blocker = null;
    keeper.send({ type: 'leads', view: facts.view });
    const { members } = bootable();
    const keepsDisks = members.includes(this.options.core.self);
    this.propose(facts, { count: countOnAdoption, ...(keepsDisks && { members, bootable: true }) });
  }

  /**
   * Returns whether the guest may serve. Called on a primary whose guest is the VM.
   *
   * A guest adopted after a daemon restart skips the log. So a guest is marked as adoptable only once it has
   * `caughtUp` with the input of earlier views, which clients may have seen acknowledged.
   */
  serve(facts: LeadingFacts, caughtUp: boolean): boolean {
    const { keeper } = this.ports;
    const { holdsAllOutput } = this.options;
    const { view } = facts;
    if (keeper.has('passive')) return false;
    if (caughtUp && keeper.mark?.view !== view) keeper.send({ type: 'leads', view });
    if (holdsAllOutput || this.servedView === view) return true;
    if (caughtUp && keeper.runs) this.propose(facts, { count: countOnClaim });
    return false;
  }

  private get hasConsistentDisks(): boolean {
    return (this.ports.disks?.content ?? 'whole') === 'whole';
  }

  private get recovered(): RecoveredFacts {
    const { tail, setEntries = [], baseView = 0 } = this.options;
    return { tail, setEntries, baseView };
  }

  private whyUseless(mark: GuestMark | null | 'unknown'): EndReason | null {
    if (mark === null) return { cause: 'not-adoptable' };
    if (this.options.reshaped === true) return { cause: 'hardware-changed' };
    if (mark === 'unknown') return null;
    return whyObsolete(mark, this.recovered) ?? (this.hasConsistentDisks ? null : { cause: 'disks-changed' });
  }

  private onAttempt(outcome: AdoptionOutcome): void {
    const { keeper, now, requestTick } = this.ports;
    this.attemptedAt = null;
    this.retryAt = now() + this.options.readiness.pingMs;
    if (keeper.state.phase !== 'adopted') return;
    if (outcome.type === 'blocked') this.block(outcome.detail);
    else if (outcome.type === 'dead') keeper.end({ cause: 'dead', detail: outcome.detail });
    else {
      this.blocker = null;
      keeper.send({ type: 'attached' });
    }
    requestTick();
  }

  private block(why: string): void {
    if (why !== this.blocker) this.ports.log('warn', `ADOPTION_BLOCKED: the guest stays paused: ${why}`);
    this.blocker = why;
  }

  private propose({ now, view }: LeadingFacts, entry: Partial<InSyncEntry> & { count: number }): void {
    if (view === this.proposed.view && now < this.proposed.againAt) return;
    this.proposed = { view, againAt: now + bounds.silentReports * this.options.reportIntervalMs };
    this.ports.plane.propose(
      entryKinds.inSync,
      encodeInSync({ members: [this.options.core.self], ...entry }),
    );
  }
}
