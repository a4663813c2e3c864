// `node stream-inside.js PLAN` prints a StreamReport or a RestReport.
import { measureRest, measureStream, type StreamPlan } from './measure-stream.js';

const teardowns: (() => void | Promise<void>)[] = [];
const scope = { teardown: (handler: (typeof teardowns)[number]) => void teardowns.unshift(handler) };
try {
  const plan = JSON.parse(process.argv[2] ?? '') as StreamPlan;
  const report = await (plan.rests === true ? measureRest : measureStream)(scope, plan);
  process.stdout.write(`${JSON.stringify(report)}\n`);
} finally {
  for (const teardown of teardowns) await teardown();
}
