/**
 * Follows the boot of the VM until its guest is ready, as `vm.ready` defines that. Neither service nor
 * protection waits for it.
 */
import type { Milliseconds, NodeId } from '../../consensus/types.js';
import type { GuestReport } from '../../wire/engine-mail.js';
import type { EngineOptions } from '../types.js';
import type { GuestKeeper } from '../vm/guest-keeper.js';
import type { Survey } from '../vm/roster.js';
import type { SessionDriver } from './driver.js';

export interface GuestStartPorts {
  readonly keeper: Pick<GuestKeeper, 'state' | 'runs' | 'has' | 'set'>;
  readonly transfer: Pick<SessionDriver, 'request'>;
}

export class GuestStart {
  private readonly options: EngineOptions;
  private readonly ports: GuestStartPorts;
  private wasStarting = false;
  private readonly pending = new Set<NodeId>();
  private pendingUntil: Milliseconds = 0;

  constructor(options: EngineOptions, ports: GuestStartPorts) {
    this.options = options;
    this.ports = ports;
  }

  /** Whether the resyncs that follow the boot are running. */
  get resyncs(): boolean {
    return this.pending.size > 0;
  }

  /** A guest from a checkpoint is ready when the primary's is, which it may not learn from its own QEMU. */
  followPrimary({ phase, bootOp, conditions }: GuestReport): void {
    const { keeper } = this.ports;
    const { state } = keeper;
    // Only the member that has booted the guest has that timer.
    if (this.options.boot.isReadyByTimer === true) return;
    if (phase === 'running' && state.phase === 'running' && state.syncOp > 0 && state.bootOp === bootOp)
      keeper.set('starting', conditions.includes('starting'));
  }

  /**
   * An active backup that got its guest during the boot has booted on by itself, and so differs in most of
   * its memory. It is resynced once the primary's guest is ready, before a client has to wait for that.
   */
  tick(now: Milliseconds, { others }: Survey, guestIsVm: boolean): void {
    const { keeper, transfer } = this.ports;
    const isStarting = keeper.has('starting');
    const hasBecomeReady = this.wasStarting && !isStarting && keeper.runs && guestIsVm;
    this.wasStarting = isStarting;
    if (now >= this.pendingUntil) this.pending.clear();
    if (!hasBecomeReady || this.options.boot.mode !== 'clone') return;
    this.pendingUntil = now + this.options.boot.fillWaitMs;
    for (const { node, report } of others) {
      if (report?.phase !== 'running' || report.conditions.includes('passive')) continue;
      this.pending.add(node);
      void transfer.request(node, 'mode').then(() => this.pending.delete(node));
    }
  }
}
