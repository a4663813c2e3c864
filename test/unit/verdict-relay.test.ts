import t from 'tap';

import { VerdictRelay } from '../../src/daemon/observe/verdict-relay.js';
import type { Verdict } from '../../src/guest/verdict.js';
import { sampleUsage as usage } from '../support/usage.js';

const member = { node: 'h3', standing: 'faulty', lagMs: 2000, votes: false, neededFor: null } as const;
const verdict: Verdict<string> = {
  ...{ serving: false, tolerated: 0, designed: 1, outage: 'blocked' },
  members: [{ ...member, reason: { code: 'LOG_LAGGING', detail: 'its log lags by 2.0 s' } }],
};

function relayOf(own: Verdict<string> | null, send: (bytes: Uint8Array) => void): VerdictRelay {
  return new VerdictRelay({
    own: () => own,
    usage: () => usage,
    primary: () => 0,
    send: (_peer, bytes) => send(bytes),
  });
}

void t.test("a follower gets the primary's whole verdict, and the guest's usage", async (t) => {
  const primary: VerdictRelay = relayOf(verdict, (bytes) => follower.onMail(0, bytes));
  const follower: VerdictRelay = relayOf(null, (bytes) => primary.onMail(1, bytes));
  t.strictSame(await follower.ask(), { verdict, usage });
});
