/** Storing and confirming control state, and its formats. The simulator runs whole changes. */
import { pack } from 'msgpackr';
import t from 'tap';

import { decodeControlEntry, recordRule } from '../../src/engine/members/control-rules.js';
import { ReplicatedValue } from '../../src/engine/members/replicated-value.js';
import { type ClusterRecord, emptyRecord } from '../../src/guest/record.js';
import { bounds } from '../../src/lib/bounds.js';

const sized = (name: string): ClusterRecord => ({ ...emptyRecord, disks: [{ name, sizeMiB: 1 }] });

void t.test('a member reports only what it has stored, and retries a failed write', async (t) => {
  const sent: (ClusterRecord | undefined)[] = [];
  const host = { now: 0, isFull: true };
  const value = new ReplicatedValue(
    emptyRecord,
    recordRule,
    {
      plane: { sendMail: (_peer, bytes) => void sent.push(recordRule.decode(bytes, emptyRecord)?.value) },
      peers: { connected: new Set([1]) },
      clock: { now: () => host.now },
      log: () => undefined,
      stopped: () => false,
      view: () => 1,
    },
    {
      keep: () => (host.isFull ? Promise.reject(new Error('ENOSPC')) : Promise.resolve()),
      onStored: () => value.resend((peer) => !value.isConfirmedBy(peer)),
    },
  );
  value.onMessage(1, recordRule.encode({ value: sized('a'), view: 0, wantsAnswer: true }));
  await value.job.idle();
  t.same([value.known, value.stored, sent], [sized('a'), emptyRecord, [emptyRecord]]);

  Object.assign(host, { now: bounds.storeRetryMaxMs, isFull: false });
  value.store();
  value.learn(sized('b'));
  await value.job.idle();
  t.same(
    value.stored.disks.map(({ name }) => name),
    ['a', 'b'],
    'a change that arrives during a write is stored after it',
  );
  t.same(sent.slice(1), [value.stored], 'the peer gets only what it has not confirmed');
});

void t.test('a log entry is one of three kinds, or is skipped', async (t) => {
  const member = { id: 0, name: 'h1', incarnation: 1, role: 'voter', witness: false, host: {} };
  const membership = { recoveries: 0, view: 1, count: 1, retired: 0, members: [member] };
  const decoded = (payload: unknown): unknown => decodeControlEntry(pack(payload), 'disk');
  t.same(decoded([1, 3]), { type: 'safety', change: { step: 'adopt', count: 3 } });
  t.same(decoded({ membership }), { type: 'membership', membership });
  t.same(decoded(sized('a')), { type: 'record', record: sized('a') });
  for (const unknown of [null, [9, 1], { membership: {} }, { later: true }]) t.equal(decoded(unknown), null);
});
