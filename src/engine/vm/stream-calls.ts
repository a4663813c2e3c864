/**
 * Wraps the checkpoint stream's commands that have an answer in promises. They are called from the guest's
 * queue, one at a time.
 */
import { assert } from '../../lib/assert.js';
import type { EpochSettled, StreamCommands } from '../../ports/stream.js';

export class StreamCalls {
  private readonly plane: Omit<StreamCommands, 'streamDrop' | 'streamCover' | 'repairRefuse'>;
  private resolve: ((answer: EpochSettled) => void) | null = null;
  private used = false;

  constructor(plane: StreamCalls['plane']) {
    this.plane = plane;
  }

  /** Called before the local guest takes a checkpoint, or becomes passive. */
  begins(): void {
    this.used = true;
  }

  /**
   * For a guest that is paused or gone: waits until the checkpoint stream has stopped writing, and has
   * reported its writes.
   */
  async quiesce(): Promise<void> {
    if (!this.used) return;
    this.used = false;
    await this.ask(() => this.plane.streamSettle(false));
  }

  /**
   * For a guest that is not passive: waits until the checkpoint stream has reported the disk extents of every
   * checkpoint so far. The stream continues.
   */
  async flush(): Promise<void> {
    if (this.used) await this.ask(() => this.plane.streamSettle(false));
  }

  /** For a guest that is paused, and whose dirty log is collected. Rejects unless it has become passive. */
  async acceptRepair(): Promise<void> {
    this.begins();
    await this.ask(() => this.plane.repairAccept());
  }

  saveDevices(): Promise<EpochSettled> {
    return this.ask(() => this.plane.streamSettle(true));
  }

  activate(): Promise<EpochSettled> {
    return this.ask(() => this.plane.streamActivate());
  }

  /** Holds the passive guest's memory at its newest checkpoint. Resolves to false if none was streamed. */
  async hold(patient: boolean): Promise<boolean> {
    return (await this.ask(() => this.plane.streamHold(patient))).at !== null;
  }

  /** Lets checkpoints change the guest's memory again. Resolves to whether it was held throughout. */
  release(): Promise<boolean> {
    return this.ask(() => this.plane.streamRelease()).then(
      () => true,
      () => false,
    );
  }

  answered(answer: EpochSettled): void {
    const { resolve } = this;
    this.resolve = null;
    resolve?.(answer);
  }

  private async ask(command: () => void): Promise<EpochSettled> {
    assert(this.resolve === null, 'the stream answers one call at a time');
    const answer = await new Promise<EpochSettled>((resolve) => {
      this.resolve = resolve;
      command();
    });
    if (answer.failure !== null) throw new Error(answer.failure);
    return answer;
  }
}
