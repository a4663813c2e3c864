import t from 'tap';

import { testRandomDrills } from './seeds.js';

t.setTimeout(590_000);

testRandomDrills(1, 16);
