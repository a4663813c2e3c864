/** What an operator hears of a planned transfer is what happened. */
import t from 'tap';

import { transferWithRetries } from '../../src/daemon/admin/repeated-transfer.js';
import { Handover, type TransferOutcome } from '../../src/engine/members/handover.js';

const self = 0;
const target = 2;

/** A transfer to `target` that was begun at 0 and that the core has given up at 100, when nobody led. */
function givenUp(): { handover: Handover; outcome: () => TransferOutcome | null } {
  const handover = new Handover(1000);
  let outcome: TransferOutcome | null = null;
  void handover.ask(target, () => undefined).then((result) => (outcome = result));
  handover.settle({ ok: false, to: target, reason: 'the target has not taken over' }, 100);
  handover.tick(105, 1, null);
  return { handover, outcome: () => outcome };
}

const settled = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));

t.test('the target leads although the old primary no longer waited for it', async (t) => {
  const { handover, outcome } = givenUp();
  await settled();
  t.equal(outcome(), null, 'nobody knows yet');
  t.ok(handover.running);
  handover.tick(110, 2, target);
  await settled();
  t.match(outcome(), { ok: true, code: null, to: target, reason: 'replica 2 leads view 2' });
  t.notOk(handover.running);
});

t.test('the old primary leads again, or another one does', async (t) => {
  for (const primary of [self, 1]) {
    const { handover, outcome } = givenUp();
    handover.tick(110, 3, primary);
    await settled();
    t.match(outcome(), { ok: false, code: 'TRANSFER_ABANDONED', reason: 'the target has not taken over' });
  }
});

t.test('nobody leads for long', async (t) => {
  const { handover, outcome } = givenUp();
  handover.tick(1099, 2, null);
  await settled();
  t.equal(outcome(), null);
  handover.tick(1100, 2, null);
  await settled();
  t.match(outcome(), { ok: false, code: 'TRANSFER_ABANDONED' });
});

t.test('what is refused at once needs no waiting, and one transfer at a time', async (t) => {
  const handover = new Handover(1000);
  const refused = await handover.ask(target, () =>
    handover.settle({ ok: false, to: target, reason: 'it does not follow' }, 0),
  );
  t.match(refused, { ok: false, code: 'TRANSFER_REFUSED', reason: 'it does not follow' });
  const first = handover.ask(target, () => undefined);
  t.match(await handover.ask(1, () => undefined), { code: 'TRANSFER_REFUSED' });
  handover.end({ ok: false, to: null, reason: 'the replica stops' });
  t.match(await first, { code: 'TRANSFER_ABANDONED', reason: 'the replica stops' });
});

void t.test('an abandoned transfer is repeated, a few times and only by the primary', async (t) => {
  const [abandoned, refused] = ['TRANSFER_ABANDONED', 'TRANSFER_REFUSED'] as const;
  const run = async (codes: readonly TransferOutcome['code'][], role: 'primary' | 'backup' = 'primary') => {
    let [now, tries] = [0, 0];
    const plannedTransfer = () => {
      const code = codes[Math.min(tries++, codes.length - 1)] ?? null;
      return Promise.resolve({ ok: code === null, to: target, reason: '', code });
    };
    const timer = { now: () => now, sleep: (ms: number) => Promise.resolve(void (now += ms)) };
    return [(await transferWithRetries({ role, plannedTransfer }, target, timer)).code, tries];
  };
  t.same(await run([abandoned, refused, null]), [null, 3]);
  t.same(await run([abandoned, refused]), [abandoned, 5]);
  t.same(await run([abandoned], 'backup'), [abandoned, 1]);
  t.same(await run([refused]), [refused, 1]);
});
