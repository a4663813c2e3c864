/** Progress of a series of long steps. */
import { Progress } from '../lib/progress.js';
import type { Interrupt } from '../lib/interrupt.js';
import type { Output } from './output.js';

/** Without `bytes` the step has no measure. Throws to abort. */
export type StepProgress = (step: string, bytes?: number, ofBytes?: number) => void;

/** The result throws INTERRUPTED after a signal. */
export function stepProgress(interrupt: Interrupt, output: Output): StepProgress {
  const progress = new Progress(output, interrupt);
  return (step, bytes, ofBytes) => {
    interrupt.check();
    progress.report(bytes === undefined ? step : { step, bytes, ofBytes });
  };
}
