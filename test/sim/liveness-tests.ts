/** Every gray fault on every kind of member, with the defaults of a new cluster. `make sim` draws the other modes. */
import t from 'tap';

import { type Coverage, variantsOf } from './combinations.js';
import { runDrill, scriptedPlan } from './drill-run.js';
import { canStrike, grayNames, grayVictims } from './gray-faults.js';

const three = { members: 3, witness: false };
const twoAndWitness = { members: 3, witness: true };
const shapes = {
  primary: [three, twoAndWitness, { members: 5, witness: true }],
  backup: [twoAndWitness, { members: 5, witness: false }, three],
  witness: [twoAndWitness],
};

export function testLiveness(coverage: Coverage): void {
  for (const [seed, gray] of grayNames.entries()) {
    for (const victim of grayVictims.filter((one) => canStrike(gray, one))) {
      for (const { members, witness } of variantsOf(shapes[victim], seed, coverage)) {
        void t.test(
          `${members} members${witness ? ' with a witness' : ''}, ${victim}: ${gray}`,
          async (t) => {
            const plan = scriptedPlan(seed, [{ gray, victim }], { members, witness, lan: 'learn' });
            const { boots, toleratedDeaths } = await runDrill(plan);
            t.equal(boots, 1);
            t.ok(toleratedDeaths >= (members - 3) / 2, 'one fault costs one unit of tolerance at most');
          },
        );
      }
    }
  }
}
