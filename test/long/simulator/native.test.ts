/** The native test programs with all rounds of their randomised cases. */
import { testPrograms } from '../../native/programs.js';

testPrograms({});
