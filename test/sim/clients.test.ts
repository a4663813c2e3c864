import { testClients } from './client-tests.js';

testClients(Number(process.env['SEED'] ?? 1), Number(process.env['SEEDS'] ?? 1));
