import { expectCoverage, testSeeds } from '../../sim/seeds.js';

expectCoverage(await testSeeds(101, 400), 400);
