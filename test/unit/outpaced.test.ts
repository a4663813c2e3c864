/** With active backups output waits for resyncs. Those go to the backup with the fast link, and the slow one throttles nothing. */
import t from 'tap';

import type { Cause } from '../../src/backups/types.js';
import type { SourceEffect, SourceEvent } from '../../src/transfer/types.js';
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
): { throttled: boolean; reason: string | undefined; outpaced: boolean } {
  const source = sourceWith({ changedSince: () => pages });
  const effects: SourceEffect[] = [];
  let now = 0;
  const step = (event: object): void => source.step({ now, ...event } as SourceEvent, effects);
  const peers = [fast, slow].map((node) => ({
    ...plainPeer,
    node,
    ready: true,
    whole: true,
    syncOp: 17,
    reachable: node === slow || fastIsReachable,
  }));
  source.step({ type: 'tick', now, view: 1, able: true, peers }, effects);
  source.queue.measured(fast, 0.02);
  step({ type: 'request', peer: slow, reason: cause });
  const { session } = source.running[0]!;
  step({ type: 'opened', session, inbox: none });
  step({
    type: 'mail',
    from: slow,
    message: { type: 'accept', session, based: true, inbox: none, ram: none },
  });
  for (let round = 0; round < 3; round++) {
    step({ type: 'collected', session, pages });
    now += 16_000;
    step({ type: 'round-done', session, figures });
  }
  const throttled = effects.some((one) => one.type === 'throttle' && one.percent > 0);
  return { throttled, reason: source.running[0]?.reason, outpaced: source.isOutpaced(slow, now) };
}

void t.test('a resync for output is relieved once its link turns out slow', async (t) => {
  t.same(resyncSlow('output'), { throttled: false, reason: 'turn', outpaced: true });
});

void t.test('but not if it is the only backup left, or an operator waits', async (t) => {
  t.same(resyncSlow('output', false), { throttled: true, reason: 'asked', outpaced: false });
  t.match(resyncSlow('asked'), { throttled: true, reason: 'asked' });
});
