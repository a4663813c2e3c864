/** More seeds and years of unit/repository-life. SEED=N runs one, and SEEDS=N so many. */
import t from 'tap';

import { Life } from '../../support/repository/life.js';
import { SmallVm } from '../../support/repository/small-vm.js';

const timeout = 3_600_000;
t.setTimeout(timeout);
const { SEED, SEEDS = '20' } = process.env;
const seeds =
  SEED === undefined ? Array.from({ length: Number(SEEDS) }, (_, index) => index + 2) : [Number(SEED)];

for (const seed of seeds)
  void t.test(`five years with seed ${seed}`, { timeout }, (t) =>
    t.resolves(new Life(new SmallVm(t), seed).run(5)),
  );
