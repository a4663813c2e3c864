/** A guest's file systems are thawed, whatever becomes of the backup that froze them, and whatever the agent replies. */
import { duplexPair } from 'node:stream';
import { setImmediate as turn } from 'node:timers/promises';
import t, { type Test } from 'tap';

import type { GuestAgent } from '../../src/adapters/qemu/guest-agent.js';
import { listenToGuest } from '../../src/adapters/qemu/guest-channel.js';
import { bounds } from '../../src/lib/bounds.js';
import { type AgentTraits, failure, FakeAgent } from '../support/fake-agent.js';
import { MockClock } from '../support/mock-clock.js';

const freeze = 'guest-fsfreeze-freeze';
const thaw = 'guest-fsfreeze-thaw';
const status = 'guest-fsfreeze-status';
const stepMs = 100;

class Rig {
  readonly agent: GuestAgent;
  readonly guest: FakeAgent;
  private readonly clock: MockClock;

  constructor(t: Test, traits: AgentTraits = {}) {
    this.clock = new MockClock(t);
    const [ours, theirs] = duplexPair();
    const channel = listenToGuest(
      ours,
      true,
      () => undefined,
      (text) => t.fail(text),
    );
    t.teardown(() => channel.close());
    this.agent = channel.agent!;
    this.guest = new FakeAgent(theirs, traits);
  }

  async pass(ms: number): Promise<void> {
    for (let left = ms; left > 0; left -= stepMs) {
      this.clock.advance(stepMs);
      await turn();
    }
  }

  /** Time passes until the promise settles. */
  async result<T>(promise: Promise<T>): Promise<T> {
    let isSettled = false;
    const settled = promise.finally(() => (isSettled = true));
    settled.catch(() => undefined);
    for (await turn(); !isSettled;) await this.pass(stepMs);
    return settled;
  }
}

const syncs = ['guest-sync-delimited', 'guest-sync'];
for (const blocked of [[], [status], ['guest-info'], syncs.slice(0, 1), [...syncs, 'guest-ping', status]]) {
  await t.test(
    `a backup thaws the guest, and so does its lease; turned off: ${blocked.join()}`,
    async (t) => {
      const rig = new Rig(t, { blocked });
      const { agent, guest } = rig;
      t.equal(await rig.result(agent.freeze()), null, 'it waits for the first answer');
      t.match(await agent.freeze(), /busy/);
      await rig.pass(2000);
      t.ok(guest.isFrozen);
      t.ok(agent.thaw(), 'it was frozen all the time');
      await rig.pass(stepMs);
      t.notOk(guest.isFrozen);

      t.equal(await rig.result(agent.freeze()), null);
      await rig.pass(bounds.agentFrozenMs - stepMs);
      t.notOk(guest.isFrozen, 'the backup was killed');
      t.notOk(agent.thaw(), 'a backup that comes late learns of it');
      t.ok(await rig.result(agent.responds(1000)));
      t.equal(await rig.result(agent.pass({ execute: 'guest-get-time' }, 1000)), '{"return":7}');
    },
  );
}

for (const blocked of [[], [status]]) {
  await t.test(
    `the next primary thaws it once, behind half a request; turned off: ${blocked.join()}`,
    async (t) => {
      const rig = new Rig(t, { blocked });
      rig.guest.isFrozen = true;
      rig.guest.read('{"execute": "guest-file-write", "arguments": \n');
      await rig.pass(bounds.agentFrozenMs);
      t.notOk(rig.guest.isFrozen);
      await rig.pass(10_000);
      t.equal(rig.guest.count(thaw), 1, "each thaw runs the guest's hook");
    },
  );
}

for (const reply of [null, failure('timeout'), '{"retu', 'y\n']) {
  await t.test(`a freeze that is answered with ${JSON.stringify(reply)} is thawed in time`, async (t) => {
    const rig = new Rig(t, { garble: (execute, plain) => (execute === freeze ? reply : plain) });
    await rig.pass(2000);
    const frozen = rig.agent.freeze();
    await rig.pass(bounds.agentFrozenMs - stepMs);
    t.same([rig.guest.count(freeze), rig.guest.isFrozen], [1, false]);
    t.match(await frozen, /does not respond|timeout/);
  });
}

await t.test('a slow freeze counts, and one that is too slow is thawed as it ends', async (t) => {
  const rig = new Rig(t);
  for (const [ms, result] of [
    [20_000, null],
    [40_000, 'the guest agent does not respond'],
  ] as const) {
    rig.guest.stallsIn = freeze;
    const frozen = rig.agent.freeze();
    await rig.pass(ms);
    rig.guest.resume();
    t.equal(await rig.result(frozen), result);
    await turn();
    t.equal(rig.guest.isFrozen, result === null);
    rig.agent.thaw();
  }
});

for (const blocked of [[thaw], [thaw, 'guest-info'], [freeze], [freeze, thaw, status]]) {
  await t.test(`the agent is present, and nothing is frozen; turned off: ${blocked.join()}`, async (t) => {
    const rig = new Rig(t, { blocked });
    const { agent, guest } = rig;
    t.match(
      await rig.result(agent.freeze()),
      new RegExp(`${blocked.includes(thaw) ? thaw : freeze} .*(off|disabled)`),
    );
    await rig.pass(3 * bounds.agentFirstAnswerMs);
    agent.refreshAddresses();
    await rig.pass(stepMs);
    t.same([guest.count(freeze), agent.isMissing, agent.addresses?.[0]?.address], [0, false, '10.0.0.2']);
  });
}

await t.test("a late reply is not taken for the next request's, nor is a thaw's", async (t) => {
  const rig = new Rig(t);
  rig.guest.stallsIn = 'guest-fstrim';
  await t.rejects(rig.result(rig.agent.pass({ execute: 'guest-fstrim' }, 2000)), { code: 'AGENT_TIMEOUT' });
  await t.rejects(rig.result(rig.agent.pass({ execute: 'guest-ping' }, 2000)), { code: 'AGENT_UNAVAILABLE' });
  const time = rig.agent.pass({ execute: 'guest-get-time' }, 10_000);
  await rig.pass(4000);
  rig.agent.thaw();
  rig.guest.resume();
  t.equal(await rig.result(time), '{"return":7}');
  t.equal(rig.guest.count('guest-ping'), 0, 'what is reported as unsent never runs');
});
