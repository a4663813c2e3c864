/** The scripted drills with the defaults of a new cluster. */
import t from 'tap';

import { testDrills } from './scripted-drills.js';

t.setTimeout(300_000);

testDrills();
