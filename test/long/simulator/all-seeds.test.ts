/** The tests of test/sim and test/unit that run only a share of their seeds there. */
process.env['FALCON_ALL_ROUNDS'] = '1';

await Promise.all([
  import('../../sim/adoption.test.js'),
  import('../../sim/bootstrap-lost.test.js'),
  import('../../sim/early-input.test.js'),
  import('../../sim/given-input.test.js'),
  import('../../sim/given-up.test.js'),
  import('../../sim/hung-member.test.js'),
  import('../../sim/planted.test.js'),
  import('../../sim/safety-change.test.js'),
  import('../../sim/unequal-timing.test.js'),
  import('../../unit/peer-config.test.js'),
]);
