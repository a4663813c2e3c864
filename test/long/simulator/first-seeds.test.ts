import { testSeeds } from '../../sim/seeds.js';

await testSeeds(1, 20);
