import { expectCoverage, testSeeds } from '../../sim/seeds.js';

expectCoverage(await testSeeds(61, 440), 440);
