/** The scripted drills with the defaults of a new cluster. */
import { testDrills } from './scripted-drills.js';
import { validateTraces } from './trace-validation.js';

validateTraces();
testDrills([undefined], 'all');
