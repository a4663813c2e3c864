import { testRandomDrills } from './seeds.js';

testRandomDrills(1, 2);
