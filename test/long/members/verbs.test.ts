/** The cases of softroce/verbs with all their rounds, and those with faults. */
import { testInBed, verbsFaults, verbsPrograms } from '../../softroce/programs.js';

await testInBed([...verbsPrograms, ...verbsFaults]);
