/** When a spare active backup that lags is resynced. */
import t from 'tap';

import type { Returning } from '../../src/backups/backup.js';
import { stepOfReturning } from '../../src/backups/returning.js';
import type { BackupsFacts } from '../../src/backups/types.js';
import { bounds } from '../../src/lib/bounds.js';

const now = 3 * bounds.outputHealWaitMaxMs;
const loaded = { since: 5, covered: 0, kind: 'active', at: 0 } as const;
const backup: Returning = { state: 'returning', loaded, dueAt: now, awaited: false };
const facts = {
  now,
  sessions: [],
  lackInput: [],
  plan: { healthy: [1], spared: [] },
  peers: [{ node: 1, reachable: true, running: true, upToDate: true, syncOp: 5 }],
  progress: { backlog: { fed: 0b10, current: 0 }, lagMs: [0, 2 * bounds.streamLateMs] },
} as unknown as BackupsFacts;

void t.test('a spare backup that catches up between its stalls is not resynced', async (t) => {
  const step = (caughtUpAt: number, urgent = false): unknown =>
    stepOfReturning(1, backup, { urgent, current: true, caughtUpAt }, facts);
  t.equal(step(now - 100), 'defer');
  t.equal(step(now - bounds.outputHealWaitMaxMs - 1), 'abort', 'unless it stays behind');
  t.equal(step(now - 100, true), 'abort', 'or is needed');
});
