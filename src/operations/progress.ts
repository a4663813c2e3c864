/** Progress of a long step, now and then. */
import { Progress } from '../import/progress.js';
import type { Interrupt } from '../lib/interrupt.js';
import { formatBytes } from '../lib/units.js';
import type { Output } from './output.js';

/** `step`: put before each line. The result throws INTERRUPTED after a signal. */
export function byteProgress(
  step: string,
  interrupt: Interrupt,
  output: Output,
): (bytes: number, ofBytes?: number) => void {
  const progress = new Progress(output.say, interrupt);
  return (bytes, ofBytes) => {
    interrupt.check();
    progress.report(
      `${step}${formatBytes(bytes)}${ofBytes === undefined ? '' : ` of ${formatBytes(ofBytes)}`}`,
    );
  };
}

/** As `byteProgress`, for a series of steps. */
export function stepProgress(
  interrupt: Interrupt,
  output: Output,
): (step: string, bytes: number, ofBytes?: number) => void {
  const progress = new Progress(output.say, interrupt);
  return (step, bytes, ofBytes) => {
    interrupt.check();
    progress.report(
      `${step}: ${formatBytes(bytes)}${ofBytes === undefined ? '' : ` of ${formatBytes(ofBytes)}`}`,
    );
  };
}
