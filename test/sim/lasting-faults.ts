/** Faults that Falcon cannot repair: a guest that never reports its boot, and disks that a check has found to differ. */
import { noteComparison } from '../../src/daemon/archive/chains.js';
import { assert } from '../../src/lib/assert.js';
import { crash } from './daemon-faults.js';
import type { Drill } from './drill.js';
import { mend } from './gray-faults.js';
import { mishaps } from './mishaps.js';
import { limits } from './settings.js';

async function agentIsGone(drill: Drill): Promise<void> {
  for (const node of drill.hosts) drill.world.setFaults(node, { agentIsGone: true });
  await mishaps.reset(drill);
  await drill.recover();
  mend(drill);
}

/** Records the result as a scrub and `sync --whole` do, for every backup. */
async function compare(drill: Drill, result: 'equal' | 'different'): Promise<void> {
  for (const { id } of drill.backups)
    await drill.answer('the check', noteComparison((await drill.primary()).engine!, id, result));
}

async function disksDiffer(drill: Drill): Promise<void> {
  await compare(drill, 'different');
  crash(drill, drill.alive);
  drill.startAll();
  await drill.served();
  const isProtected = await drill.pass(limits.namedMs, () => drill.tolerated > 0);
  assert(!isProtected, 'a bad result stays in the verdict: the disks differ, and the VM counts as protected');
  await compare(drill, 'equal');
}

export const lastingFaults = {
  'the guest agent is gone': agentIsGone,
  'a check finds that the disks differ': disksDiffer,
} as const satisfies Record<string, (drill: Drill) => Promise<void>>;

export type LastingFault = keyof typeof lastingFaults;
export const lastingFaultNames = Object.keys(lastingFaults) as LastingFault[];
