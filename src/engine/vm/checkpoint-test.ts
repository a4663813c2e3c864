/**
 * Tests that the local passive guest could be activated, by loading the device state of its newest checkpoint
 * into QEMU. Meanwhile the data plane holds the guest's memory at that checkpoint, and continues to
 * acknowledge later ones.
 */
import { messageOf } from '../../lib/errors.js';
import type { GuestRunner } from '../../ports/guest.js';
import type { EnginePorts } from '../types.js';
import type { GuestKeeper } from './guest-keeper.js';
import type { GuestQueue } from './guest-queue.js';

export interface CheckpointTestPorts extends Pick<EnginePorts, 'log'> {
  readonly keeper: Pick<GuestKeeper, 'isRepaired' | 'has' | 'summary'>;
  readonly queue: Pick<GuestQueue, 'enqueue' | 'stream'>;
  /**
   * Whether a resync is replacing the guest. It uses the same state file, and ends with a load of its own.
   */
  isResyncing(): boolean;
}

/** `inconclusive`: the load failed, but the memory had changed since the checkpoint. */
type Outcome = 'loaded' | 'failed' | 'inconclusive';

export class CheckpointTest {
  private readonly stateFile: string;
  private readonly ports: CheckpointTestPorts;
  /** The checkpoint op (`syncOp`) of the guest whose last test load failed; null: the last test passed. */
  private failedFor: number | null = null;

  constructor(stateFile: string, ports: CheckpointTestPorts) {
    this.stateFile = stateFile;
    this.ports = ports;
  }

  get hasFailed(): boolean {
    const { keeper } = this.ports;
    return keeper.has('passive') && keeper.summary.syncOp === this.failedFor;
  }

  /** Keeps a failed test load in force when the guest follows a new primary from `op` without a resync. */
  onContinued(op: number): void {
    if (this.hasFailed) this.failedFor = op;
  }

  /** Test-loads the checkpoint. The promise never rejects. undefined: there is nothing to test. */
  run(): Promise<void> | undefined {
    if (!this.isPossible()) return undefined;
    return new Promise((resolve) => this.ports.queue.enqueue((guest) => this.test(guest).finally(resolve)));
  }

  private isPossible(): boolean {
    const { keeper } = this.ports;
    return keeper.has('passive') && !keeper.isRepaired && !this.ports.isResyncing();
  }

  /**
   * Makes up to two attempts to load the checkpoint. Only the second may delay output, and only if the guest
   * dirties memory very fast.
   */
  private async test(guest: GuestRunner): Promise<void> {
    for (const patient of [false, true]) {
      if (!this.isPossible()) return;
      const { syncOp } = this.ports.keeper.summary;
      const outcome = await this.load(guest, patient);
      if (outcome === 'inconclusive') continue;
      this.failedFor = outcome === 'failed' ? syncOp : null;
      return;
    }
  }

  private async load(guest: GuestRunner, patient: boolean): Promise<Outcome> {
    const { stream } = this.ports.queue;
    let isConclusive = true;
    try {
      // If no checkpoint has been streamed yet, the newest is the one that the resync has already loaded.
      if (!(await stream.hold(patient))) return 'loaded';
      await guest.testState(this.stateFile).finally(async () => {
        isConclusive = await stream.release();
      });
      return 'loaded';
    } catch (error) {
      if (!isConclusive) return 'inconclusive';
      if (this.isPossible() && !this.hasFailed)
        this.ports.log('error', `the checkpoint cannot be loaded: ${messageOf(error)}`);
      return 'failed';
    }
  }
}
