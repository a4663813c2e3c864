/** While a VM's guest is on its way from libvirt, no member but the one that waits for it starts a guest, whichever hosts die. */
import t from 'tap';

import { allRounds } from '../support/rounds.js';
import { Drill } from './drill.js';
import { scriptedPlan } from './drill-run.js';

const seeds = 12;
const origin = 1;

/** Returns the members that have started a guest before it arrived. */
async function adopt(seed: number, guarded: boolean): Promise<number[]> {
  const { world: options } = scriptedPlan(seed, [], { backups: 'passive' });
  const drill = new Drill({ ...options, arrival: { on: origin, guarded } });
  const { world, random } = drill;
  const starters = new Set<number>();
  const watch = (): boolean => {
    for (const { id, guest } of world.nodes) if (guest?.ramPath != null) starters.add(id);
    return [...starters].some((id) => id !== origin);
  };
  try {
    for (let deaths = 0; deaths < 5; deaths++) {
      if (await drill.pass(random.below(1500), watch)) return [...starters];
      const victim = random.pick(drill.alive);
      world.kill(victim, random.chance(0.5));
      if (await drill.pass(random.below(1500), watch)) return [...starters];
      drill.start(victim);
    }
    const before = [...starters];
    world.guestHasArrived = true;
    await drill.until('the VM is not protected after its arrival', () => drill.tolerated > 0);
    await drill.recover();
    return before;
  } finally {
    world.close();
  }
}

void t.test('only the first host starts a guest, and the VM is protected once it has arrived', async (t) => {
  for (let seed = 1; seed <= (allRounds ? seeds : 1); seed++)
    t.same(await adopt(seed, true), [origin], `seed ${seed}`);
});

void t.test('without the rule another member boots its empty disk', async (t) => {
  let others = 0;
  for (let seed = 1; seed <= seeds && others === 0; seed++)
    others += (await adopt(seed, false)).filter((id) => id !== origin).length;
  t.ok(others > 0);
});
