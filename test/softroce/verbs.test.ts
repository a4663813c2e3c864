/** The verbs fabric on real queue pairs. long/members/verbs runs all rounds and the faults, and long/members/verbs-races the long races. */
import { testInBed, verbsPrograms } from './programs.js';

await testInBed(verbsPrograms, ['FALCON_FEWER_ROUNDS=1']);
