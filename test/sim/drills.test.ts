/** The scripted drills with the defaults of a new cluster. */
import { testDrills } from './scripted-drills.js';

testDrills([undefined], 'all');
