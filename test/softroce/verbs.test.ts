/** The verbs fabric on real queue pairs. The long races are in test/long/members/verbs-races. */
import { program, testInBed } from './programs.js';

await testInBed([
  {
    title: 'the suite of all fabrics, and queue pairs',
    command: `FALCON_WAKE_RACES=2000 ${program('fabric_verbs_test')}`,
  },
  // Its name says needs an address that the kernel looks for in vain, which only a device has.
  { title: 'a reactor', command: program('reactor_verbs_test') },
  { title: 'faults', command: program('fabric_verbs_faults_test') },
  { title: 'links and devices', command: program('fabric_verbs_link_test') },
]);
