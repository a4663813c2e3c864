/** e2e/backups with all its boots and failovers. */
process.env['FALCON_ALL_ROUNDS'] = '1';

await import('../../e2e/backups.test.js');
