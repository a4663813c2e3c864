// `node shortcuts-inside.js PLAN` prints "ok" or the error of each case, as JSON by its name.
import { step } from './progress.js';
import { shortcutCases, type ShortcutPlan } from './shortcuts.js';

const plan = JSON.parse(process.argv[2] ?? '') as ShortcutPlan;
const results: Record<string, string> = {};
for (const name of plan.names) {
  const teardowns: (() => void | Promise<void>)[] = [];
  const run = (): Promise<void> =>
    shortcutCases[name]!({ teardown: (one) => void teardowns.unshift(one) }, plan);
  results[name] = await step(name, run).then(() => 'ok', String);
  for (const teardown of teardowns) await teardown();
}
process.stdout.write(`${JSON.stringify(results)}\n`);
