import { expectCoverage, testSeeds } from '../../sim/seeds.js';

expectCoverage(await testSeeds(31, 470), 470);
