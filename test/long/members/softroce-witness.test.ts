import { testCluster } from '../../softroce/cluster-test.js';

await testCluster('two servers over verbs, and a witness over tcp', 'witness', 2);
