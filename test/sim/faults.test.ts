import { expectCoverage, testSeeds } from './seeds.js';

expectCoverage(await testSeeds(1, 30), 30);
