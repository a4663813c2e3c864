/** The cases of softroce/verbs with all their rounds. */
import { testInBed, verbsPrograms } from '../../softroce/programs.js';

await testInBed(verbsPrograms);
