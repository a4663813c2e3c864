/** sim/active-drills with all its scripts. */
process.env['FALCON_ALL_ROUNDS'] = '1';

await import('../../sim/active-drills.test.js');
