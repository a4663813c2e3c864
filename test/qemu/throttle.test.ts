// falcon-throttle on a guest that never halts: its vCPU sleeps only when it is made to.
import { readFileSync } from 'node:fs';

import t from 'tap';

import { refusal } from '../support/refusal.js';
import { until } from './lines.js';
import { Tiny } from './tiny.js';

t.setTimeout(1_200_000);

void t.test('a throttled vCPU sleeps, and the guest still runs', async (t) => {
  const tiny = new Tiny(t);
  tiny.writePages([16]);
  await tiny.qmp.execute('cont');
  await tiny.rounds(16);
  const [cpu] = (await tiny.qmp.execute('query-cpus-fast')) as { 'thread-id': number }[];
  const status = `/proc/${tiny.process.pid}/task/${cpu!['thread-id']}/status`;
  const sleeps = (): number =>
    Number(/^voluntary_ctxt_switches:\s+(\d+)/m.exec(readFileSync(status, 'latin1'))?.[1]);

  t.match(await refusal(tiny.qmp.execute('falcon-throttle', { percent: 100 })), /at most 99/);
  const before = sleeps();
  await tiny.qmp.execute('falcon-throttle', { percent: 50 });
  await t.resolves(until('the vCPU has slept 20 times', async () => sleeps() >= before + 20));
  await t.resolves(tiny.rounds(16), 'while throttled');
  await tiny.qmp.execute('falcon-throttle', { percent: 0 });
  await t.resolves(tiny.rounds(16), 'afterwards');
});
