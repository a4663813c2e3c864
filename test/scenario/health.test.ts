/** Every row of the health core's table, as text: test/scenario/health/*.txt. UPDATE=1 rewrites the traces. */
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';

import { assertLastGuestKept } from '../../src/health/core.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { clusterFrom, HealthBench } from './health-bench.js';
import { runBlocks } from './runner.js';

const directory = join(repositoryRoot, 'test/scenario/health');
const update = process.env['UPDATE'] === '1';

for (const file of readdirSync(directory)) {
  void t.test(file, async (t) => {
    const bench = new HealthBench();
    const blocks = runBlocks(join(directory, file), update, (lines) => bench.block(lines));
    for (const { commands, actual, expected } of blocks) {
      if (update) t.notMatch(actual, /^ERROR/m, commands);
      else t.equal(actual, expected, commands);
    }
  });
}

void t.test('a rule that would end the last good guest breaks an assertion', async (t) => {
  const discard = { type: 'discard', cause: 'DISK_FAILED', by: null } as const;
  t.throws(() => assertLastGuestKept(discard, clusterFrom(['whole', 'fit=0,2'])), /until another has served/);
  const because = { source: 'test', scope: 'host', severity: 'fatal', detail: '' } as const;
  const freeze = { type: 'decided', decision: 'freeze', because, reason: '', afterMs: 0 } as const;
  t.throws(() => assertLastGuestKept(freeze, clusterFrom(['whole', 'live=0,2'])), /last good guest/);
});
