import { expectCoverage, testSeeds } from './seeds.js';
import { validateTraces } from './trace-validation.js';

validateTraces();
expectCoverage(await testSeeds(1, 30), 30);
