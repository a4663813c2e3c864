/** The cluster's protocol rises once all members speak the new one, and an absent member does not lower it. */
import t from 'tap';

import { formats } from '../../src/lib/formats.js';
import { crash } from './daemon-faults.js';
import { scriptedPlan } from './drill-run.js';
import { Drill } from './drill.js';
import { deployment } from './settings.js';

void t.test('a rolling upgrade, and then a power cut that loses a host', async (t) => {
  const { oldest, newest } = formats.protocol;
  const drill = new Drill(scriptedPlan(1, [], { ...deployment, outdated: [0, 1, 2] }).world);
  t.teardown(() => drill.world.close());
  const protocols = (): number[] => drill.alive.map(({ engine }) => engine!.vm.record.protocol);
  await drill.until('the VM does not boot', () => drill.tolerated > 0);
  for (const node of drill.world.nodes) {
    await drill.recover();
    await drill.pass(100);
    t.strictSame(protocols(), [oldest, oldest, oldest]);
    crash(drill, [node]);
  }
  await drill.recover();
  await drill.pass(100);
  t.strictSame(protocols(), [newest, newest, newest]);

  drill.judge.allowBoot();
  for (const node of drill.alive) drill.killSilently(node);
  for (const node of drill.world.nodes.slice(0, 2)) drill.start(node);
  t.strictSame(protocols(), [newest, newest]);
});
