/** The files of test/daemon and test/e2e that have long tests among their own. */
import t from 'tap';

process.env['FALCON_ALL_ROUNDS'] = '1';

await Promise.all([
  import('../../daemon/daemons.test.js'),
  import('../../daemon/fleet.test.js'),
  import('../../daemon/members.test.js'),
  import('../../daemon/paths.test.js'),
  import('../../e2e/fabrics.test.js'),
  import('../../e2e/local.test.js'),
  import('../../e2e/observe.test.js'),
]);
// Each of the files has set a limit for itself alone.
t.setTimeout(3_600_000);
