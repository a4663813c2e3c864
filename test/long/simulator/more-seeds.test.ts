import { expectCoverage, testSeeds } from '../../sim/seeds.js';

expectCoverage(await testSeeds(21, 40), 40);
