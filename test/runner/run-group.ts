/** Runs the test files of a group (groups.ts), one after the other. TEST_FILES has their names. */
import { once } from 'node:events';

import t from 'tap';

const environment = { ...process.env };
const timeoutMs = 1000 * Number(process.env['TAP_TIMEOUT'] ?? 600);

// tap would end the run after the first file that has a teardown.
const teardowns: (() => unknown)[] = [];
t.teardown = (handler) => void teardowns.unshift(handler);

for (const name of process.env['TEST_FILES']!.split(' ')) {
  t.comment(name);
  t.setTimeout(timeoutMs);
  await import(`../${name}.test.js`);
  while (!t.idle) await once(t, 'idle');
  for (const handler of teardowns.splice(0)) await handler();
  for (const key of Object.keys(process.env)) if (!(key in environment)) delete process.env[key];
  Object.assign(process.env, environment);
}
t.end();
