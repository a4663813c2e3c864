/**
 * Restarts this replica with a disk or NIC that the cluster record has added to the running VM. Rings, disk
 * records and probes are made at a replica's start, so each member restarts once:
 *
 *   1. Each member prepares its host. The VM stays protected if the primary cannot.
 *   2. The primary stops counting its backups, and reports that it restarts.
 *   3. The others restart, and lose their guests.
 *   4. The primary restarts, and adopts its guest, which then gets the device (machine-change.ts).
 *   5. The primary records that the change is complete. A member that has missed step 3 restarts now.
 *
 * A backup keeps its guest until step 3, so if it becomes the primary before that, it begins again at step 2.
 */
import type { Milliseconds, NodeId } from '../../consensus/types.js';
import { isInSync } from '../../guest/rank.js';
import { awaitsHotPlug, type ShapeOrder } from '../../guest/shape.js';
import { bounds } from '../../lib/bounds.js';
import { asFalconError, messageOf } from '../../lib/errors.js';
import type { SharedRecord } from '../members/shared-record.js';
import type { MachineChange } from '../sessions/machine-change.js';
import type { EngineOptions, EnginePorts } from '../types.js';
import type { LeadingFacts } from './boots.js';
import type { GuestKeeper } from './guest-keeper.js';
import type { Survey } from './roster.js';
import type { ShapeChange } from './shape-change.js';

export interface HotPlugPorts extends Pick<EnginePorts, 'log' | 'clock' | 'restarts'> {
  readonly record: Pick<SharedRecord, 'current' | 'isStoredByMajority'>;
  readonly keeper: Pick<GuestKeeper, 'state' | 'mark' | 'runs'>;
  readonly shape: Pick<ShapeChange, 'completeHotPlug'>;
  readonly machine: Pick<MachineChange, 'state'>;
  readonly primary: () => NodeId | null;
  /** Keeps the full tick rate. */
  readonly wake: () => void;
}

export interface HotPlugFacts {
  readonly survey: Survey;
  /** null: this replica does not lead. */
  readonly leading: LeadingFacts | null;
  readonly guestIsVm: boolean;
  /** A last sync of the disks is running. */
  readonly isSyncing: boolean;
}

export class HotPlug {
  private readonly options: EngineOptions;
  private readonly ports: HotPlugPorts;
  private isPrepared = false;
  private isBusy = false;
  private failed: { readonly why: string; readonly retryAt: Milliseconds } | null = null;
  /** Since when this member has reported that it restarts; null: it does not. */
  private announcedAt: Milliseconds | null = null;

  constructor(options: EngineOptions, ports: HotPlugPorts) {
    this.options = options;
    this.ports = ports;
  }

  /** Why this member cannot restart with the device; null: nothing has failed. */
  get failure(): string | null {
    return this.failed?.why ?? null;
  }

  /** This member has the VM's guest, and is about to restart. No backup counts as protection then. */
  get isAnnounced(): boolean {
    return this.announcedAt !== null;
  }

  tick(now: Milliseconds, facts: HotPlugFacts): void {
    const { record, restarts, keeper } = this.ports;
    const order = record.current.shape;
    if (order?.hotPlug?.isComplete !== false || restarts === undefined) return this.reset();
    if (!awaitsHotPlug(order, this.options.shape?.id)) return this.complete(facts);
    // Without the mark, another guest has served, or this one has halted.
    if (keeper.mark === null) this.announcedAt = null;
    if (this.isBusy || now < (this.failed?.retryAt ?? 0)) return;
    if (!this.isPrepared)
      return this.attempt(restarts.prepare(order.current), () => (this.isPrepared = true));
    if (this.isDue(now, order, facts))
      this.attempt(restarts.restart(order.current), () => (this.isBusy = true));
  }

  private reset(): void {
    this.isPrepared = false;
    this.failed = this.announcedAt = null;
  }

  private complete({ leading, guestIsVm }: HotPlugFacts): void {
    const { keeper, machine, shape } = this.ports;
    const serves = guestIsVm && keeper.runs && leading?.progress.gate === 'open';
    if (serves && machine.state.unplugged.length === 0) shape.completeHotPlug(leading.view);
  }

  private isDue(now: Milliseconds, order: ShapeOrder, facts: HotPlugFacts): boolean {
    const { keeper, record, wake } = this.ports;
    const { survey, leading, guestIsVm, isSyncing } = facts;
    const { phase } = keeper.state;
    // The primary may lose its majority while the others restart.
    if (this.announcedAt !== null) {
      wake();
      return !survey.others.some(isInSync) || now >= this.announcedAt + bounds.hotPlugWaitMs;
    }
    if (leading === null) {
      const primary = survey.others.find(({ node }) => node === this.ports.primary());
      // A frozen guest is evidence, and a checkpoint that is being applied ends in a moment.
      return primary?.report?.restarts === true && phase !== 'quarantined' && phase !== 'applying';
    }
    if (!record.isStoredByMajority({ shape: order })) return false;
    if (guestIsVm && keeper.runs && keeper.mark?.view === leading.view) this.announcedAt = now;
    return leading.committed && survey.succession.type === 'boot' && !isSyncing;
  }

  private attempt(work: Promise<void>, onDone: () => void): void {
    const { clock, log } = this.ports;
    this.isBusy = true;
    work.then(
      () => {
        this.isBusy = false;
        this.failed = null;
        onDone();
      },
      (error: unknown) => {
        const why = messageOf(error);
        if (why !== this.failure)
          log('error', `${asFalconError(error).code}: the device cannot be added: ${why}`);
        this.reset();
        this.isBusy = false;
        this.failed = { why, retryAt: clock.now() + bounds.transferFailingMs };
      },
    );
  }
}
