/** Which checks and repairs of the disks end a chain of backups. */
import t from 'tap';

import { noteComparison, noteDisksEqual } from '../../src/daemon/archive/chains.js';
import { sync } from '../../src/daemon/admin/requests.js';
import type { ReplicaEngine } from '../../src/engine/replica.js';
import { diskOrigin, type DiskOrigin } from '../../src/guest/schedule.js';
import { refusal } from '../support/refusal.js';

const nodes = ['h1', 'h2'].map((name, id) => ({ name, id, vm: true }));
const cluster = { config: { nodes, vm: { kind: 'qemu', disks: [{}] } } } as unknown as Parameters<
  typeof sync
>[0];

/** Its repairs are aborted. */
function primary(): ReplicaEngine {
  const current = {};
  const commit = async (change: object): Promise<string> => {
    Object.assign(current, change);
    return 'done';
  };
  return {
    role: 'primary',
    core: { status: { view: 1 } },
    vm: {
      record: { current, commit },
      admin: { status: { diskNote: {} }, disksFoundEqual: () => undefined },
      verdict: () => null,
      roster: { survey: () => ({ own: { node: 0 }, members: [{ node: 0 }, { node: 1 }] }) },
      sync: async (_node: number, reason: string) => ({ reason, ok: false, why: '' }),
    },
  } as unknown as ReplicaEngine;
}

void t.test('no chain spans members whose disks differ, or an aborted repair', async (t) => {
  const engine = primary();
  const origin = (node: string): DiskOrigin => diskOrigin(engine.vm.record.current.schedule, node);
  t.strictSame(origin('h1'), origin('h2'));
  await noteComparison(engine, 1, 'different');
  const damaged = origin('h1');
  t.strictNotSame(origin('h2'), damaged);
  t.match(await refusal(sync(cluster, engine, { node: 'h2', whole: true })), /^SYNC_ABANDONED/);
  t.strictNotSame(origin('h1'), damaged);
  t.strictNotSame(origin('h1'), origin('h2'));
  await noteDisksEqual(engine);
  const equal = origin('h1');
  await noteDisksEqual(engine);
  t.strictSame(origin('h2'), equal);
});
