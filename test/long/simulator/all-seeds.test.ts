/** The tests of test/sim that run only a share of their seeds there. */
process.env['SIM_ALL_SEEDS'] = '1';

await Promise.all([
  import('../../sim/adoption.test.js'),
  import('../../sim/planted.test.js'),
  import('../../sim/safety-change.test.js'),
]);
