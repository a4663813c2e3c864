/** The table of `falcon status`. */
import t from 'tap';

import type { ReplicaStatus } from '../../src/api/admin/status.js';
import { statusSummary } from '../../src/cli/status-summary.js';
import { rowsOf, type Situation, threeHosts } from '../support/verdicts.js';

const idle = { hardware: null, heardInsteadBy: [], healsWaiting: [], sync: { active: null } };

function table(situation: Situation, change = (row: ReplicaStatus): ReplicaStatus => row): string[] {
  const rows = rowsOf(situation).map((row) => change({ ...row, ...idle } as unknown as ReplicaStatus));
  const lines = statusSummary({ directory: '/db', config: threeHosts }, rows, rows[0]!);
  return lines.slice(lines.indexOf('') + 1);
}

void t.test('a row for each host', (t) => {
  t.same(table({ standings: { h2: 'out-of-sync', h3: 'unreachable' } }), [
    'NODE  ROLE     IN SYNC  READY  GUEST    PROBLEM',
    'h1    primary  yes      yes    running  -',
    'h2    backup   no       yes    running  -',
    'h3    backup   no       no     running  the primary cannot reach it',
  ]);
  t.end();
});

void t.test('a long reason does not widen the table', (t) => {
  const reason = { code: 'CPU_MISMATCH', detail: 'it lacks '.padEnd(80, 'x') } as const;
  const lines = table({ standings: { h3: 'incompatible' } }, (row) => {
    const verdict = row.protection;
    if (verdict == null) return row;
    return {
      ...row,
      protection: { ...verdict, members: verdict.members.with(2, { ...verdict.members[2]!, reason }) },
    };
  });
  t.same(lines.slice(3), [
    'h3    backup   no       no     running  see below',
    `h3: CPU_MISMATCH: ${reason.detail}`,
  ]);
  t.end();
});
