/**
 * Connects the guest core (src/guest/core.ts) to the hypervisor and the data plane. Only the core changes the
 * guest's state.
 */
import type { Milliseconds } from '../../consensus/types.js';
import { GuestCore, type GuestSummary, type VmHistory } from '../../guest/core.js';
import type { EndReason, FreezeReason, RecordDisruption } from '../../guest/disruptions.js';
import { guestToShow } from '../../guest/shown-guests.js';
import type { GuestState, Quarantined } from '../../guest/state.js';
import type { GuestEffect, GuestEvent, GuestOptions } from '../../guest/types.js';
import { bounds } from '../../lib/bounds.js';
import { messageOf } from '../../lib/errors.js';
import type { DataPlane } from '../../ports/data-plane.js';
import type { GuestCallbacks, GuestMark, ShownGuest } from '../../ports/guest.js';
import type { GuestCondition, GuestPhase } from '../../wire/engine-mail.js';
import type { Op } from '../../wire/viewstamp.js';
import type { GuestQueue } from './guest-queue.js';
import type { EnginePorts } from '../types.js';

export interface GuestPorts extends Pick<EnginePorts, 'log' | 'fail'> {
  readonly plane: Pick<DataPlane, 'admitInput' | 'adoptGuest' | 'expectGuest' | 'setGuest'>;
  readonly queue: Pick<
    GuestQueue,
    'enqueue' | 'start' | 'stop' | 'kill' | 'quarantine' | 'resume' | 'resumeAdopted'
  >;
  readonly recordDisruption: RecordDisruption;
  mark(mark: GuestMark | null): void;
  now(): Milliseconds;
  leads(): boolean;
  /** Called when the guest was frozen because the host's memory has failed. */
  memoryFailed(reason: string): void;
  /** Called when the guest has stopped running because its kernel panicked or its watchdog expired. */
  panicked(reason: string): void;
  entered(phase: GuestPhase): void;
  /** Requests a prompt tick, to report a status flag of the guest that was set or cleared. */
  requestTick(): void;
}

/** A fault counts as ended if it does not recur within this many retry intervals. */
export const lapseRetries = 3;

function lost(detail: string): { readonly cause: 'dead'; readonly detail: string } {
  return { cause: 'dead', detail };
}

export class GuestKeeper {
  private readonly core: GuestCore;
  private readonly ports: GuestPorts;
  /** The number of the current hypervisor process. Late callbacks from an earlier process are ignored. */
  private process = 0;
  /** The number of the process that is attached to the data plane's NIC rings; null: none is. */
  private attached: number | null = null;
  private resumeAt: Milliseconds = Infinity;
  /** When the hypervisor of the primary's guest disconnected from the data plane, without having exited. */
  private detachedAt: Milliseconds = Infinity;

  constructor(options: GuestOptions, ports: GuestPorts) {
    this.core = new GuestCore(options);
    this.ports = ports;
  }

  get state(): GuestState {
    return this.core.state;
  }

  get history(): VmHistory {
    return this.core.history;
  }

  get summary(): GuestSummary {
    return this.core.summary;
  }

  get mark(): GuestMark | null {
    return this.core.mark;
  }

  /** What this host shows to the members that its daemon does not reach; null: nothing. */
  get shown(): ShownGuest | null {
    return guestToShow(this.state, this.mark);
  }

  get runs(): boolean {
    return this.state.phase === 'running';
  }

  /** Whether the guest is passive only for a repair. */
  get isRepaired(): boolean {
    return this.core.isRepaired;
  }

  has(condition: GuestCondition): boolean {
    return this.core.has(condition);
  }

  send(event: GuestEvent): void {
    const effects: GuestEffect[] = [];
    const had = event.type === 'condition' && this.has(event.condition);
    try {
      this.core.step(this.ports.now(), event, effects);
    } catch (error) {
      return this.ports.fail(`INVARIANT_BROKEN ${messageOf(error)}`);
    }
    for (const effect of effects) this.carryOut(effect);
    if (event.type === 'condition' && this.has(event.condition) !== had) this.ports.requestTick();
  }

  set(condition: GuestCondition, holds: boolean): void {
    if (holds !== this.has(condition))
      this.send({ type: 'condition', condition, until: holds ? Infinity : 0 });
  }

  /**
   * Asks that other members protect the VM in place of this one for `ms`. Returns false if there is no guest.
   */
  reserve(ms: Milliseconds): boolean {
    this.send({ type: 'condition', condition: 'reserved', until: this.ports.now() + ms });
    return this.has('reserved');
  }

  /** Freezes the guest after a fault. Returns false if no guest was running. */
  quarantine(reason: FreezeReason, fault: Quarantined['fault']): boolean {
    const { runs } = this;
    this.send({ type: 'quarantine', reason, fault });
    return runs;
  }

  /** Stops the guest, unless src/guest/disruptions.ts refuses the reason. `hung`: as in the effect `stop`. */
  end(reason: EndReason, hung = false): void {
    this.send({ type: 'end', reason });
    if (hung && this.state.phase === 'absent') this.ports.queue.kill();
  }

  tick(leads: boolean): void {
    this.send({ type: 'tick', leads });
    if (this.ports.now() >= this.detachedAt + bounds.guestKillMs)
      this.ports.fail('VM_LINK QEMU has disconnected and is paused: the next daemon adopts it');
  }

  setFreezeOnMemoryError(may: boolean): void {
    this.ports.queue.enqueue((guest) => guest.setFreezeOnMemoryError(may));
  }

  /**
   * Schedules another attempt to resume. The guest is kept, because it may be the last with the VM's state.
   */
  resumeFailed(): void {
    if (!this.runs) return;
    this.resumeAt = this.ports.now() + bounds.diskRetryMs;
    this.holdsForRetries('resume-failed');
  }

  /** Retries a failed resume when that is due. Must be called only while no session uses the guest. */
  retryResume(): void {
    const { queue } = this.ports;
    if (this.ports.now() < this.resumeAt) return;
    this.resumeAt = Infinity;
    queue.enqueue((guest) => queue.resume(guest));
  }

  onAttached(): void {
    this.attached = this.process;
    this.detachedAt = Infinity;
  }

  onDetached(): void {
    const { attached } = this;
    this.attached = null;
    const { state } = this;
    if (attached !== this.process || !(this.runs || (state.phase === 'adopted' && state.attached))) return;
    if (this.mark === null) return this.send({ type: 'end', reason: lost('QEMU_LOST the guest is gone') });
    // Usually QEMU is exiting, and `onExit` follows. If not, it has paused a guest that may be the last.
    this.detachedAt = this.ports.now();
    this.set('resume-failed', true);
  }

  /** Returns the callbacks for the next hypervisor process. `bootOp`: 0 if it is to receive a checkpoint. */
  callbacks(bootOp: Op): GuestCallbacks {
    const process = ++this.process;
    const current =
      <Args extends unknown[]>(handle: (...args: Args) => void) =>
      (...args: Args): void => {
        if (process === this.process) handle(...args);
      };
    return {
      // The NIC rings are emptied only after the previous guest has detached from them.
      onEmpty: (links) => this.ports.plane.expectGuest(links),
      onRunning: current(() => this.send({ type: 'running', bootOp })),
      onReady: current(() => this.send({ type: 'ready', bootOp })),
      onExit: current((reason) => this.end(lost(reason))),
      onHalt: current((cause) =>
        this.send({ type: 'halted', cause, as: this.ports.leads() ? 'primary' : 'backup' }),
      ),
      onDiskError: current((reason) => this.onDiskError(reason)),
      onPanic: current((reason) => {
        // Such a guest has never served, and there is no other guest to compare it with.
        if (this.state.phase === 'booting') this.end(lost(`QEMU_LOST ${reason}`));
        else this.ports.panicked(reason);
      }),
      onMemoryError: current((reason) => {
        if (this.quarantine(lost(reason), 'host')) this.ports.memoryFailed(reason);
      }),
    };
  }

  private carryOut(effect: GuestEffect): void {
    const { plane, queue } = this.ports;
    switch (effect.type) {
      case 'start':
        return this.start(effect.bootOp);
      case 'resume':
        plane.adoptGuest(effect.bootOp, effect.op);
        return queue.enqueue((guest) => queue.resumeAdopted(guest));
      case 'mark':
        return this.ports.mark(effect.mark);
      case 'stop':
        this.process++;
        if (effect.hung) queue.kill();
        return queue.enqueue((guest) => queue.stop(guest));
      case 'disruption':
        return this.ports.recordDisruption(effect.record);
      case 'freeze':
        return queue.enqueue((guest) => queue.quarantine(guest));
      case 'deliver':
        return plane.setGuest(effect.mode, effect.bootOp);
      case 'admit':
        return plane.admitInput(effect.admit);
      case 'trace':
        return this.ports.log(effect.level, effect.text, { bootOp: this.history.bootOp });
      case 'fail':
        return this.ports.fail(effect.why);
      case 'entered':
        this.resumeAt = Infinity;
        // An adopted guest keeps its QEMU as it begins to run.
        if (effect.phase !== 'running') this.detachedAt = Infinity;
        return this.ports.entered(effect.phase);
    }
  }

  private start(bootOp: Op): void {
    const { queue } = this.ports;
    const callbacks = this.callbacks(bootOp);
    const { process } = this;
    queue.enqueue(async (guest) => {
      if (process !== this.process) return;
      try {
        await queue.start(guest, callbacks);
      } catch (error) {
        if (process === this.process)
          this.send({ type: 'not-started', reason: `QEMU_FAILED ${messageOf(error)}` });
      }
    });
  }

  /** QEMU pauses the guest before the guest sees the error, and the request is retried. */
  private onDiskError(reason: string): void {
    if (!this.has('disk-stalled')) this.ports.log('error', `DISK_FAILED: ${reason}`);
    this.holdsForRetries('disk-stalled');
  }

  /** Sets a status flag of the guest for a fault. The flag expires unless a retry fails too. */
  private holdsForRetries(condition: GuestCondition): void {
    this.send({ type: 'condition', condition, until: this.ports.now() + lapseRetries * bounds.diskRetryMs });
  }
}
