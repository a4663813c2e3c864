/** qemu/transfer with all its rounds. */
process.env['FALCON_ALL_ROUNDS'] = '1';

await import('../../qemu/transfer.test.js');
