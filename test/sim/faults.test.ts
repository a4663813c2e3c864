import { expectCoverage, testSeeds } from './seeds.js';

expectCoverage(await testSeeds(21, 40), 40);
