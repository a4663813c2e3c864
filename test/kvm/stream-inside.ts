// `node stream-inside.js PLAN` prints a StreamReport.
import { measureStream, type StreamPlan } from './measure-stream.js';

const teardowns: (() => void | Promise<void>)[] = [];
const scope = { teardown: (handler: (typeof teardowns)[number]) => void teardowns.unshift(handler) };
try {
  const report = await measureStream(scope, JSON.parse(process.argv[2] ?? '') as StreamPlan);
  process.stdout.write(`${JSON.stringify(report)}\n`);
} finally {
  for (const teardown of teardowns) await teardown();
}
