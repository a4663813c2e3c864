/** console.log and qemu.log. The guest controls how much arrives for either. */
import type { Readable } from 'node:stream';

import { bounds } from '../../lib/bounds.js';
import { Budget } from '../../lib/budget.js';
import { BoundedLog } from '../../lib/log-file.js';
import type { SideJob } from '../../lib/side-job.js';

/**
 * Logs `streams` until they end, and then closes `file` and stops `job`. Output beyond the log's rate is dropped, because QEMU
 * blocks while it cannot write. `listener` gets all of it.
 */
export function keepLog(
  job: SideJob,
  streams: readonly Readable[],
  file: number,
  listener?: (chunk: Buffer) => void,
): void {
  const log = new BoundedLog(file, bounds.consoleLogMaxBytes);
  const budget = new Budget(bounds.guestLogBytes);
  let droppedBytes = 0;
  const write = (chunk: Buffer): void => {
    if (droppedBytes > 0) log.write(`\n[falcond: ${droppedBytes} bytes dropped]\n`);
    droppedBytes = 0;
    budget.spend(chunk.length);
    log.write(chunk);
  };
  let open = streams.length;
  for (const stream of streams) {
    job.read(stream, (chunk) => {
      if (budget.waitMs === 0) write(chunk);
      else droppedBytes += chunk.length;
      listener?.(chunk);
    });
    stream.once('close', () => {
      if (--open > 0) return;
      job.run(() => log.close());
      job.stop();
    });
  }
}
