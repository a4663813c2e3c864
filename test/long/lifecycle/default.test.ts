/** e2e/default with all its rounds, and a client that never pauses. */
process.env['FALCON_ALL_ROUNDS'] = '1';

await import('../../e2e/default.test.js');
