/** `sync --whole` in slices, as the source decides it. */
import t from 'tap';

import { extentsOfSlice } from '../../src/transfer/resync-slices.js';
import type { SessionEffect } from '../../src/transfer/types.js';
import { plainPeer } from '../support/peer-facts.js';
import { sourceWith } from '../support/transfer-source.js';

const none = new Uint8Array();
const figures = {
  pages: 10,
  equal: 0,
  sent: 0,
  partial: 0,
  found: 0,
  bytes: 0,
  overheadBytes: 0,
  digestNs: 0,
  waitNs: 0,
  refineNs: 0,
  moveNs: 0,
};

function repair(slices: number) {
  const source = sourceWith({ lineageFor: () => [[1, 1, 1]] });
  const out: SessionEffect[] = [];
  const peers = [{ node: 1, reachable: true, running: true, upToDate: true, ...plainPeer, syncOp: 17 }];
  let now = 0;
  const tick = (suspected = false) =>
    source.step({ type: 'tick', now: (now += 100), view: 1, canBeSource: true, peers, suspected }, out);
  tick();
  source.step({ type: 'request', now, peer: 1, cause: 'mended', slices }, out);

  /** Runs the next session. */
  const slice = (ending: 'ok' | 'suspected' | 'failed') => {
    for (let i = 0; i < 100 && source.running.length === 0; i++) tick();
    const { session } = source.running[0]!;
    out.length = 0;
    source.step({ type: 'opened', now, session, inbox: none }, out);
    const message = { type: 'accept', session, based: true, generation: 1, inbox: none, ram: none } as const;
    source.step({ type: 'mail', now, from: 1, message }, out);
    source.step({ type: 'collected', now, session, pages: 0 }, out);
    source.step({ type: 'round-done', now, session, figures }, out);
    source.step({ type: 'collected', now, session, pages: 0 }, out);
    tick();
    if (ending === 'suspected') tick(true);
    if (ending === 'failed') source.step({ type: 'failed', now, session, why: 'no room' }, out);
    source.step({ type: 'held', now, session, op: 17 }, out);
    source.step({ type: 'captured', now, session, pauseMs: 0, bytes: 0, covered: 0 }, out);
    source.step({ type: 'round-done', now, session, figures }, out);
    tick();
    return {
      offer: out.find((effect) => effect.type === 'send')?.message,
      slice: out.find((effect) => effect.type === 'add-slice')?.slice,
      record: out.find((effect) => effect.type === 'record')?.record,
    };
  };
  return { source, slice };
}

void t.test('each slice is a checkpoint, and the last also covers all memory', async (t) => {
  const { source, slice } = repair(2);
  t.match(slice('ok'), { slice: 2, offer: { baseOp: 17, repairs: undefined }, record: { continues: true } });
  t.match(slice('ok'), {
    slice: 1,
    offer: { baseOp: 0, repairs: true },
    record: { ok: true, continues: false, pages: 40 },
  });
  t.equal(source.queue.requests.size, 0);
});

void t.test('a suspicion of the guest repeats one slice', async (t) => {
  const { slice } = repair(3);
  slice('ok');
  t.match(slice('suspected'), { slice: 2, record: { ok: false, continues: true } });
  t.match(slice('ok'), { slice: 2, record: { ok: true } });
});

void t.test('a failed slice makes way for ordinary checkpoints', async (t) => {
  const { source, slice } = repair(2);
  t.match(slice('failed').record, { ok: false, continues: undefined });
  t.equal(source.queue.requests.size, 0);
});

void t.test('the slices cover the disks once', async (t) => {
  t.same(
    [1, 2, 3].map((slice) => extentsOfSlice(slice, 6, 10)),
    [[[0, 6]], [[6, 4]], []],
  );
});
