/** sim/revert with a fault at every step. */
process.env['FALCON_ALL_ROUNDS'] = '1';

await import('../../sim/revert.test.js');
