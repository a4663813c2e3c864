/** The callbacks through which an operation reports to its caller. Operations never write to a terminal. */
import type { ProgressOutput } from '../lib/step-status.js';

export interface Output extends ProgressOutput {
  /** A step is complete. The CLI prints it on standard output. */
  readonly out: (line: string) => void;
}
