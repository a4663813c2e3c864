import { expectCoverage, testSeeds } from '../../sim/seeds.js';
import { validateTraces } from '../../sim/trace-validation.js';

validateTraces();
expectCoverage(await testSeeds(31, 470), 470);
