/** A cluster of three over verbs, in the soft-RoCE bed; the steps are those of test/e2e/fabrics. */
import { testCluster } from '../../softroce/cluster-test.js';

await testCluster('a cluster over verbs', 'servers', 15);
