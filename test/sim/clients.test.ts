import t from 'tap';

import { testClients } from './client-tests.js';

t.setTimeout(590_000);

testClients(Number(process.env['SEED'] ?? 1), Number(process.env['SEEDS'] ?? 6));
