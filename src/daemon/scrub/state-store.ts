/** Keeps the scrub's state in the node's directory. Losing the last change only repeats a step. */
import { bounds } from '../../lib/bounds.js';
import { messageOf } from '../../lib/errors.js';
import type { ScrubPorts } from './ports.js';
import { noPlaces, type ScrubState, stateSchema } from '../../state/scrub-state.js';

type StorePorts = Pick<ScrubPorts, 'files' | 'date' | 'sleep' | 'warn'>;

export class StateStore {
  current: ScrubState;
  private readonly ports: StorePorts;
  private stored: ScrubState | null = null;
  private isWriting = false;
  private hasFailed = false;
  private hurry: () => void = () => undefined;

  constructor(ports: StorePorts) {
    this.ports = ports;
    this.stored = this.read();
    this.current = this.stored ?? { since: ports.date(), complete: null, lost: noPlaces, pass: null };
  }

  set(state: ScrubState): void {
    this.current = state;
    if (state.pass?.endedAt !== null) this.hurry();
    if (!this.isWriting) void this.write();
  }

  private read(): ScrubState | null {
    try {
      const text = this.ports.files.readState();
      return text === null ? null : stateSchema.parse(JSON.parse(text));
    } catch (error) {
      this.ports.warn(`the scrub starts again, because its state cannot be read: ${messageOf(error)}`);
      return null;
    }
  }

  /** A running pass changes the state many times a second, so writes are spaced. */
  private async write(): Promise<void> {
    this.isWriting = true;
    while (this.stored !== this.current) {
      this.stored = this.current;
      const hurried = new Promise<void>((resolve) => (this.hurry = resolve));
      try {
        await this.ports.files.writeState(JSON.stringify(this.stored));
        this.hasFailed = false;
      } catch (error) {
        if (!this.hasFailed) this.ports.warn(`the scrub's state cannot be stored: ${messageOf(error)}`);
        this.hasFailed = true;
      }
      await Promise.race([hurried, this.ports.sleep(bounds.scrubLookMs)]);
    }
    this.isWriting = false;
  }
}
