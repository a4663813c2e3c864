/** The callbacks through which an operation reports to its caller. Operations never write to a terminal. */
import type { ProgressOutput } from '../lib/step-status.js';

export interface Output extends ProgressOutput {
  /** A step is complete. The CLI prints it on standard output. */
  readonly out: (line: string) => void;
}

/** What an operation is about to lose. */
export interface Loss {
  readonly lines: readonly string[];
  /** What the operator types to agree. */
  readonly wanted: string;
  /** The facts that an answer rests on, if `lines` also have figures that keep changing. */
  readonly about?: string;
}

/** Called before anything changes. It reports the loss, and throws to abort. */
export type Confirm = (loss: Loss) => void;
