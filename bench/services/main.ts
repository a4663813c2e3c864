/** make bench-services: what protection costs the clients of real services. See docs/performance.md. */
import { cpus, release } from 'node:os';

import { asFalconError, FalconError, formatError, messageOf } from '../../src/lib/errors.js';
import { Interrupt } from '../../src/lib/interrupt.js';
import { Benchmark } from './benchmark.js';
import { parseOptions } from './options.js';
import { sectionJson, sectionLines } from './report.js';

function print({ sections, failures }: Benchmark, json: boolean): void {
  const host = `${cpus().length} x ${cpus()[0]?.model}, Linux ${release()}`;
  const lines = [host, ...sections.flatMap(sectionLines), ...failures.map((one) => `FAILED: ${one}`)];
  const ok = failures.length === 0;
  if (json) lines.push(JSON.stringify({ ok, host, sections: sections.map(sectionJson), failures }));
  process.stdout.write(`${lines.join('\n')}\n`);
}

async function main(): Promise<number> {
  const options = parseOptions(process.env);
  if (process.argv.length > 2)
    throw new FalconError(
      'USAGE',
      'options are environment variables; see docs/internals/service-benchmark.md',
    );
  if (process.getuid?.() !== 0) throw new FalconError('START_FAILED', 'network namespaces need root');
  const interrupt = new Interrupt();
  const benchmark = new Benchmark(options, interrupt);
  try {
    await benchmark.run();
  } catch (error) {
    benchmark.failures.push(messageOf(error));
    throw error;
  } finally {
    interrupt.dispose();
    print(benchmark, options.json);
  }
  return benchmark.failures.length === 0 ? 0 : 1;
}

try {
  process.exitCode = await main();
} catch (error) {
  process.stderr.write(`${formatError(error, 'bench-services')}\n`);
  process.exitCode = asFalconError(error).exit;
}
