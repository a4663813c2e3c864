/** Progress of a long step, now and then. */
import { bounds } from '../lib/bounds.js';
import type { Interrupt } from '../lib/interrupt.js';
import { monotonicMs } from '../lib/time.js';
import { formatBytes } from '../lib/units.js';
import type { Output } from './output.js';

/** `step`: put before each line. The result throws INTERRUPTED after a signal. */
export function byteProgress(
  step: string,
  interrupt: Interrupt,
  output: Output,
): (bytes: number, ofBytes?: number) => void {
  let next = monotonicMs() + bounds.progressMs;
  return (bytes, ofBytes) => {
    interrupt.check();
    if (monotonicMs() < next) return;
    next = monotonicMs() + bounds.progressMs;
    output.say(`${step}${formatBytes(bytes)}${ofBytes === undefined ? '' : ` of ${formatBytes(ofBytes)}`}`);
  };
}
