/** Both ends of a last sync, against a peer that speaks its released encoding. */
import t from 'tap';

import { transferOptions } from '../../src/transfer/defaults.js';
import type { TransferSource } from '../../src/transfer/source.js';
import { TransferTarget } from '../../src/transfer/target.js';
import type { Answer, SessionEffect, SessionEvent, TargetSetting } from '../../src/transfer/types.js';
import { decodeLastSync, encodeLastSync, type LastSyncMail } from '../../src/wire/last-sync-mail.js';
import { decodeSessionMail, encodeSessionMail } from '../../src/wire/session-mail.js';
import { sessionId, sessionsPerView } from '../../src/wire/transfer-messages.js';
import { plainPeer } from '../support/peer-facts.js';
import { sourceWith } from '../support/transfer-source.js';

const { offerRetryMs, failingMs } = transferOptions(0);
const session = sessionId(1, sessionsPerView - 1);
const inbox = Buffer.of(1, 2, 3);
const offer = { type: 'offer', session, sizes: [1], lineage: [], key: Buffer.alloc(32), inbox } as const;
const accept = { type: 'accept', session, generation: 7, inbox } as const;
const completed = { type: 'end', session, ok: true } as const;
const aborted = { ...completed, ok: false };

/** Each call returns the names of the resulting steps, and mail as member 1 decodes it. */
function drive(core: TransferSource | TransferTarget) {
  const step = (event: SessionEvent): unknown[] => {
    const out: SessionEffect[] = [];
    core.step(event, out);
    return out.map((one) =>
      one.type === 'send' ? decodeLastSync(encodeSessionMail(one.kind, one.message)) : one.type,
    );
  };
  return {
    answer: (answer: Answer, now = 0) => step({ ...answer, now, session }),
    mail: (mail: LastSyncMail) =>
      step({ type: 'mail', now: 0, from: 1, message: decodeSessionMail(encodeLastSync(mail))! }),
  };
}

function offering(): ReturnType<typeof drive> {
  const source = sourceWith();
  source.step({ type: 'tick', now: 0, view: 1, canBeSource: false, peers: [] }, []);
  source.step({ type: 'request', now: 0, peer: 1, cause: 'last-sync' }, []);
  source.step({ type: 'opened', now: 0, session, inbox }, []);
  return drive(source);
}

function target(base: number | null): ReturnType<typeof drive> {
  const setting: TargetSetting = {
    machine: () => 'pc',
    ramBytes: () => 0,
    guest: () => 'none',
    lastSyncBase: () => base,
  };
  return drive(new TransferTarget(transferOptions(0), setting));
}

t.test('the source repeats its offer, and sends one round', (t) => {
  const { answer, mail } = offering();
  const polls = [0, 1, offerRetryMs].map((now) => answer({ type: 'poll', viable: true }, now));
  t.same(polls, [[offer], [], [offer]]);
  t.same(mail(accept), ['attach', 'limit-disks', 'round']);
  t.same(mail(accept), []);
  t.same(mail(completed), ['close', 'forget', 'ended']);
  t.end();
});

t.test('the source aborts for a target that is silent, unreachable or refuses', (t) => {
  const steps = ['close', 'forget', aborted, 'ended'];
  t.same(offering().answer({ type: 'poll', viable: true }, failingMs), steps);
  t.same(offering().answer({ type: 'poll', viable: false }), steps);
  t.same(offering().mail(aborted), steps);
  t.end();
});

t.test('the target stores what has arrived, whatever becomes of its source', (t) => {
  const { answer, mail } = target(7);
  t.same(mail(offer), ['open']);
  t.same(answer({ type: 'opened', inbox }), [accept]);
  t.same(mail(offer), [accept]);
  t.same(answer({ type: 'arrived', op: 0 }), ['apply']);
  t.same([...mail(aborted), ...answer({ type: 'poll', viable: false })], []);
  t.same(answer({ type: 'applied' }), ['load']);
  t.same(answer({ type: 'loaded' }), ['close', 'forget', completed]);
  t.same(mail(offer), [], 'a late offer');
  t.end();
});

t.test('the target waits, refuses, or aborts for a newer offer', (t) => {
  t.same(target(null).mail(offer), []);
  t.same(target(0).mail(offer), [aborted]);
  const { mail } = target(7);
  const next = { ...offer, session: session - 1 };
  t.same([offer, next, next].map(mail), [['open'], ['close', 'forget', aborted], ['open']]);
  t.end();
});

t.test('a session that would share a lane breaks an invariant', (t) => {
  const peers = [{ node: 1, reachable: true, running: false, upToDate: false, ...plainPeer, syncOp: 0 }];
  const tick = { type: 'tick', now: 0, view: 1, canBeSource: true, peers } as const;
  const source = sourceWith();
  source.step(tick, []);
  t.throws(
    () => source.step({ type: 'request', now: 0, peer: 2, cause: 'last-sync' }, []),
    /no other session/,
  );
  source.queue.next = () => ({ peer: 2, lane: source.running[0]!.lane, reason: 'fill', cause: 'fill' });
  t.throws(() => source.step(tick, []), /one session at a time/);
  t.end();
});
