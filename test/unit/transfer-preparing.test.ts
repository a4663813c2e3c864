/** A target may take any time to reserve the memory of a large guest, as long as it says so. */
import t from 'tap';

import { transferOptions } from '../../src/transfer/defaults.js';
import { TransferTarget } from '../../src/transfer/target.js';
import type { SessionEffect } from '../../src/transfer/types.js';
import { sessionId } from '../../src/wire/transfer-messages.js';
import { decodeSessionMail, encodeSessionMail } from '../../src/wire/session-mail.js';
import { plainPeer } from '../support/peer-facts.js';
import { sourceWith } from '../support/transfer-source.js';

const { offerWaitMs, offerRetryMs } = transferOptions(0);
const peers = [{ ...plainPeer, node: 1, reachable: true, running: false, upToDate: false, syncOp: 0 }];

/** When the first session ends whose target never finishes preparing. */
function abortedAt(reservesMs: number): number {
  let now = 0;
  const source = sourceWith();
  const target = new TransferTarget(transferOptions(1), {
    machine: () => 'pc',
    ramBytes: () => 4096,
    guest: () => 'none',
    reserving: () => now < reservesMs,
  });
  const sent = (effects: SessionEffect[]) =>
    effects.flatMap((one) =>
      one.type === 'send' ? [decodeSessionMail(encodeSessionMail(one.kind, one.message))!] : [],
    );
  source.step({ type: 'tick', now, view: 1, canBeSource: true, peers }, []);
  source.step({ type: 'opened', now, session: sessionId(1, 1), inbox: new Uint8Array() }, []);
  for (; source.running.length > 0; now += offerRetryMs) {
    const [offers, answers]: [SessionEffect[], SessionEffect[]] = [[], []];
    source.step({ type: 'tick', now, view: 1, canBeSource: true, peers }, offers);
    target.step({ type: 'tick', now, view: 1, primary: 0 }, answers);
    for (const message of sent(offers)) target.step({ type: 'mail', now, from: 0, message }, answers);
    for (const message of sent(answers)) source.step({ type: 'mail', now, from: 1, message }, []);
  }
  return now;
}

void t.test('the deadline counts from the end of the reservation', async (t) => {
  for (const reservesMs of [0, 10 * offerWaitMs])
    t.ok(Math.abs(abortedAt(reservesMs) - reservesMs - offerWaitMs) <= 2 * offerRetryMs, `${reservesMs} ms`);
});
