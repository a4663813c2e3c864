/** What the benchmarks of whole clusters have in common: root, coded errors and Ctrl-C. */
import { asFalconError, FalconError, formatError } from '../src/lib/errors.js';
import type { Interrupt } from '../src/lib/interrupt.js';

export async function runBenchmark(
  name: string,
  interrupt: Interrupt,
  main: () => Promise<void>,
): Promise<void> {
  using _interrupt = interrupt;
  try {
    if (process.getuid?.() !== 0) throw new FalconError('START_FAILED', 'network namespaces need root');
    await main();
  } catch (error) {
    process.stderr.write(`${formatError(error, name)}\n`);
    process.exitCode = asFalconError(error).exit;
  }
}
