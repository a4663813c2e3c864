/** Every gray fault on every kind of member, with the defaults of a new cluster. `make sim` draws the other modes. */
import t from 'tap';

import { runDrill, scriptedPlan } from './drill-run.js';
import { canStrike, grayNames, grayVictims } from './gray-faults.js';

t.setTimeout(590_000);

const shapes = [
  { members: 3, witness: false, victims: ['primary', 'backup'] },
  { members: 3, witness: true, victims: grayVictims },
  { members: 5, witness: false, victims: ['backup'] },
  { members: 5, witness: true, victims: ['primary'] },
] as const;

for (const { members, witness, victims } of shapes) {
  for (const [seed, gray] of grayNames.entries()) {
    for (const victim of victims.filter((one) => canStrike(gray, one))) {
      void t.test(`${members} members${witness ? ' with a witness' : ''}, ${victim}: ${gray}`, async (t) => {
        const plan = scriptedPlan(seed, [{ gray, victim }], { members, witness, lan: 'learn' });
        const { boots, toleratedDeaths } = await runDrill(plan);
        t.equal(boots, 1);
        t.ok(toleratedDeaths >= (members - 3) / 2, 'one fault costs one unit of tolerance at most');
      });
    }
  }
}
