/** What a primary proposes for a change of the VM's shape, against a cluster record whose log and peers the test plays. */
import { pack, unpack } from 'msgpackr';
import t from 'tap';

import type { Peers } from '../../src/engine/members/peers.js';
import { ShapeChange } from '../../src/engine/vm/shape-change.js';
import { SharedRecord } from '../../src/engine/members/shared-record.js';
import type { EngineOptions } from '../../src/engine/types.js';
import type { RecordEntry } from '../../src/guest/record.js';
import { mailTags } from '../../src/wire/engine-mail.js';

const view = 4;
const [small, large] = [
  { id: 'small', spec: '' },
  { id: 'large', spec: '' },
];

t.test(
  'a change is applied only when a majority has stored it, and nothing boots or is staged meanwhile',
  async (t) => {
    const proposed: Uint8Array[] = [];
    const plane = {
      propose: (_kind: number, entry: Uint8Array) => proposed.push(entry),
      sendMail: () => undefined,
    };
    const record = new SharedRecord(
      {
        core: { self: 0, members: [0, 1, 2] },
        reportIntervalMs: 0,
        protocols: { oldest: 1, newest: 1 },
      } as unknown as EngineOptions,
      {
        plane,
        peers: { connected: new Set() } as unknown as Peers,
        clock: { now: () => 0 },
        log: () => undefined,
        stopped: () => false,
        latency: { ownMs: 0, slowestMs: 0 },
        protocolOf: () => null,
        keepRecord: () => Promise.resolve(),
      },
    );
    const commit = async (now = 0): Promise<void> => {
      record.tick(now, view);
      for (const entry of proposed.splice(0)) record.onEntry(unpack(entry) as RecordEntry);
      await record.idle();
    };
    const shape = new ShapeChange(small, record);
    t.notOk(shape.precedesBoot(view));

    const staged = shape.stage(large, view);
    t.equal(await shape.stage(small, view), 'busy', 'one change at a time');
    await commit();
    await commit(Infinity);
    t.equal(await staged, 'timeout');
    t.ok(shape.precedesBoot(view), 'the old shape does not boot');
    await commit(Infinity);
    t.same([shape.order?.current, shape.pending], [small, large], 'nor is the new one applied on a minority');

    record.onMessage(1, Uint8Array.of(mailTags.record, 0, ...pack(record.current)));
    t.ok(shape.precedesBoot(view));
    await commit();
    t.match(shape.order, { current: large, next: null });
    shape.retire();
    await commit(Infinity);
    t.equal(await shape.stage(small, view + 1), 'busy');
    t.ok(shape.precedesBoot(view + 1));
    await commit(Infinity);
    t.same(shape.order?.current, large, 'a process that restarts does not put its old shape back');
  },
);
