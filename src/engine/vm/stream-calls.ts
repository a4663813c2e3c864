/** The stream's commands that are answered, as promises. They are made from the guest's queue, one at a time. */
import { assert } from '../../lib/assert.js';
import type { EpochSettled, StreamCommands } from '../../ports/stream.js';

export class StreamCalls {
  private readonly plane: Omit<StreamCommands, 'streamDrop' | 'streamCover'>;
  private resolve: ((answer: EpochSettled) => void) | null = null;
  private used = false;

  constructor(plane: StreamCalls['plane']) {
    this.plane = plane;
  }

  /** The guest here becomes the source of a stream, or passive. */
  begins(): void {
    this.used = true;
  }

  /** For a guest that is paused or gone: the stream has stopped writing, and has reported what it wrote. */
  async quiesce(): Promise<void> {
    if (!this.used) return;
    this.used = false;
    await this.ask(() => this.plane.streamSettle(false));
  }

  /** For a guest that is not passive: the stream goes on, and has reported the extents of every epoch so far. */
  async flush(): Promise<void> {
    if (this.used) await this.ask(() => this.plane.streamSettle(false));
  }

  saveDevices(): Promise<EpochSettled> {
    return this.ask(() => this.plane.streamSettle(true));
  }

  activate(): Promise<EpochSettled> {
    return this.ask(() => this.plane.streamActivate());
  }

  /** Returns whether the memory is held. Otherwise there is no epoch. */
  async hold(patient: boolean): Promise<boolean> {
    return (await this.ask(() => this.plane.streamHold(patient))).at !== null;
  }

  /** Returns whether the memory was held until now. */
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
