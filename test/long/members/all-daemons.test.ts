/** The files of test/daemon and test/e2e that have long tests among their own. */
process.env['FALCON_ALL_ROUNDS'] = '1';

await Promise.all([
  import('../../daemon/daemons.test.js'),
  import('../../daemon/members.test.js'),
  import('../../daemon/paths.test.js'),
  import('../../e2e/local.test.js'),
]);
