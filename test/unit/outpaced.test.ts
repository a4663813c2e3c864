/** With active backups output waits for resyncs. Those go to the backup with the fast link, and the slow one throttles nothing. */
import t from 'tap';

import type { Cause } from '../../src/backups/types.js';
import { bounds } from '../../src/lib/bounds.js';
import type { SessionEffect, SourceEvent } from '../../src/transfer/types.js';
import { plainPeer } from '../support/peer-facts.js';
import { sourceWith } from '../support/transfer-source.js';

const [fast, slow] = [1, 2];
const pages = 10_000;
const none = new Uint8Array();
const figures = {
  ...{ pages, equal: 0, sent: pages, partial: 0, found: 0, bytes: 0, overheadBytes: 0 },
  ...{ digestNs: 0, waitNs: 0, refineNs: 0, moveNs: 0 },
};

/** The guest dirties all its pages in each round, and the slow member's rounds take 16 s. */
function resyncSlow(
  cause: Cause,
  fastIsReachable = true,
  later: object = {},
): { throttled: boolean; reason: string | undefined; outpaced: boolean } {
  const source = sourceWith({ changedSince: () => pages });
  const effects: SessionEffect[] = [];
  let now = 0;
  const step = (event: object): void => source.step({ now, ...event } as SourceEvent, effects);
  const peers = [fast, slow].map((node) => ({
    ...plainPeer,
    node,
    running: true,
    upToDate: true,
    syncOp: 17,
    reachable: node === slow || fastIsReachable,
  }));
  source.step({ type: 'tick', now, view: 1, canBeSource: true, peers }, effects);
  source.queue.lagged({ peer: slow, lane: 0, reason: 'asked' }, 1000);
  step({ type: 'request', peer: slow, cause: cause });
  step({ type: 'tick', view: 1, canBeSource: true, peers });
  const { session } = source.running[0]!;
  step({ type: 'opened', session, inbox: none });
  step({
    type: 'mail',
    from: slow,
    message: { type: 'accept', session, based: true, inbox: none, ram: none },
  });
  step({ type: 'tick', view: 1, canBeSource: true, peers: [peers[0], { ...peers[1], ...later }] });
  for (let round = 0; round < 3; round++) {
    step({ type: 'collected', session, pages });
    now += 16_000;
    step({ type: 'round-done', session, figures });
  }
  const throttled = effects.some((one) => one.type === 'throttle' && one.percent > 0);
  return { throttled, reason: source.running[0]?.reason, outpaced: source.isOutpaced(slow, now) };
}

void t.test('a backup that was slow throttles nothing, even while no other is in sync', async (t) => {
  t.same(resyncSlow('spare'), { throttled: false, reason: 'turn', outpaced: true });
});

void t.test('but not if it is the only backup left, or an operator waits', async (t) => {
  t.same(resyncSlow('output', false), { throttled: true, reason: 'asked', outpaced: false });
  t.match(resyncSlow('operator'), { throttled: true, reason: 'asked' });
});

void t.test('nor once output no longer needs it, because another backup was repaired', async (t) => {
  const later = { spare: true, unneeded: true };
  t.match(resyncSlow('output', false, later), { throttled: false, reason: 'turn' });
  t.match(resyncSlow('operator', false, later), { throttled: true, reason: 'asked' });
});

void t.test('a link that has just turned slow is noticed during the first round', async (t) => {
  const source = sourceWith({ changedSince: () => pages });
  let now = 0;
  const step = (event: object): void => source.step({ now, ...event } as SourceEvent, []);
  const peers = [fast, slow].map((node) => ({
    ...plainPeer,
    node,
    reachable: true,
    running: true,
    upToDate: true,
    syncOp: 17,
  }));
  const pass = (ms: number): void => {
    now += ms;
    step({ type: 'tick', view: 1, canBeSource: true, peers });
  };
  const begin = (peer: number): number => {
    step({ type: 'request', peer, cause: 'output' });
    const { session } = source.running.at(-1)!;
    step({ type: 'opened', session, inbox: none });
    const message = { type: 'accept', session, based: true, inbox: none, ram: none };
    step({ type: 'mail', from: peer, message });
    step({ type: 'collected', session, pages });
    return session;
  };
  const complete = (peer: number, session: number, op: number): void => {
    step({ type: 'round-done', session, figures });
    step({ type: 'collected', session, pages: 0 });
    for (const type of ['held', 'captured']) step({ type, session, op, pauseMs: 0, bytes: 0, covered: 0 });
    peers[peer - 1]!.syncOp = op;
    pass(1);
  };
  pass(0);
  for (const peer of [fast, slow])
    source.queue.paced({ peer, lane: 0, reason: 'turn' }, { pageMs: 0.02, closingMs: 0 });

  const first = begin(slow);
  pass(0.02 * pages + bounds.transferSwitchMs);
  t.match(source.running, [{ lagMs: 0 }], 'not while the other would need as long');
  pass(21);
  t.match(source.running, [{ lagMs: 21 }]);

  complete(fast, begin(fast), 18);
  t.match(source.running, [{ peer: slow, reason: 'turn' }], 'the faster resync relieves it');
  t.ok(source.isOutpaced(slow, now));
  complete(slow, first, 19);
  t.same(source.running, []);
  t.equal(source.queue.choose([slow, fast], 'output', now), fast, 'its newer state does not make it first');
});
