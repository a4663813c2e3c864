/** An operator's request to the guest agent, and the guest's addresses, whatever the agent and the cluster do. */
import { Duplex } from 'node:stream';
import { setImmediate as turn } from 'node:timers/promises';
import t from 'tap';

import { GuestAgent } from '../../src/adapters/qemu/guest-agent.js';
import { askAgent } from '../../src/daemon/admin/agent-request.js';
import { bounds } from '../../src/lib/bounds.js';
import { MockClock } from '../support/mock-clock.js';

/** The test answers for the guest and for the backups. */
class Rig {
  written = '';
  readonly agent = new GuestAgent(
    new Duplex({
      read: () => undefined,
      write: (chunk: Buffer, _encoding, done) => {
        this.written += chunk.toString('latin1');
        done();
      },
    }),
    () => undefined,
  );
  hasConsole = true;
  readonly barriers: ((replicated: boolean) => void)[] = [];

  afterInput(): Promise<boolean> {
    return new Promise((resolve) => this.barriers.push(resolve));
  }

  ask(execute: string, more: object = {}): Promise<{ readonly reply: string }> {
    return askAgent({ vm: this, agent: () => this.agent }, { execute, timeoutMs: 5000, ...more });
  }

  /** Replies to the last request, in pieces. */
  async reply(body: string): Promise<void> {
    const line = Buffer.from(`{${body}}\n`);
    for (let at = 0; at < line.length; at += 511) this.agent.receive(line.subarray(at, at + 511));
    await turn();
  }

  async answerSync(): Promise<void> {
    await this.reply(`"return": ${/(\d+)\}\}\n$/.exec(this.written)?.[1]}`);
  }

  /** Returns once the agent has the request. */
  async sent(execute: string): Promise<{ readonly outcome: Promise<{ readonly reply: string }> }> {
    const outcome = this.ask(execute);
    outcome.catch(() => undefined);
    await this.answerSync();
    await this.answerSync();
    return { outcome };
  }
}

await t.test('the reply waits for the backups, and is passed on unchanged', async (t) => {
  const rig = new Rig();
  const { outcome } = await rig.sent('guest-get-time');
  t.equal(rig.barriers.length, 0, 'a checkpoint from before the reply may lack its effects');
  await rig.reply('"return": [1798765432123456789, "é"]');
  t.equal(await Promise.race([outcome, turn('held')]), 'held');
  rig.barriers[0]!(true);
  t.same(await outcome, { reply: '{"return": [1798765432123456789, "é"]}' });
});

await t.test('a reply that a failover may undo is not shown', async (t) => {
  const rig = new Rig();
  const { outcome } = await rig.sent('guest-exec');
  await rig.reply('"return": {"pid": 5}');
  rig.barriers[0]!(false);
  await t.rejects(outcome, { code: 'LEADERSHIP_LOST' });

  const deposed = await rig.sent('guest-exec');
  rig.hasConsole = false;
  await rig.reply('"return": {"pid": 6}');
  await t.rejects(deposed.outcome, { code: 'LEADERSHIP_LOST' });
  await t.rejects(rig.ask('guest-exec'), { code: 'NOT_PRIMARY' });
});

await t.test('a silent agent gets no request, and a slow one is replicated all the same', async (t) => {
  const clock = new MockClock(t);
  const rig = new Rig();
  const unsent = rig.ask('guest-exec');
  clock.advance(5000);
  await t.rejects(unsent, { code: 'AGENT_UNAVAILABLE' });
  t.notMatch(rig.written, 'guest-exec');

  const { outcome } = await rig.sent('guest-fstrim');
  await t.rejects(rig.ask('guest-exec'), { code: 'AGENT_UNAVAILABLE', message: /busy/ });
  clock.advance(5000);
  await turn();
  rig.barriers[0]!(true);
  await t.rejects(outcome, { code: 'AGENT_TIMEOUT' });
});

await t.test('errors and oversized replies are coded, and stay one line', async (t) => {
  const rig = new Rig();
  for (const [body, message] of [
    ['"error": {"desc": "no\\n\\u001b[2Jway"}', /: no \[2Jway$/],
    [`"return": "${'x'.repeat(bounds.agentReplyMaxBytes)}"`, /has run, but its reply is longer/],
  ] as const) {
    const { outcome } = await rig.sent('guest-file-read');
    await rig.reply(body);
    rig.barriers.pop()!(true);
    await t.rejects(outcome, { code: 'AGENT_FAILED', message });
  }
});

await t.test('what would stop or freeze the guest is refused, and so is a large request', async (t) => {
  const rig = new Rig();
  for (const name of ['shutdown', 'suspend-ram', 'fsfreeze-freeze', 'fsfreeze-freeze-list', 'fsfreeze-thaw'])
    await t.rejects(rig.ask(`guest-${name}`), { code: 'REQUEST_INVALID' });
  const data = 'x'.repeat(bounds.agentRequestMaxBytes);
  await t.rejects(rig.ask('guest-file-write', { arguments: { data } }), { code: 'REQUEST_TOO_LARGE' });
  t.equal(rig.written, '');
});

await t.test('addresses are checked, bounded and forgotten with the agent', async (t) => {
  const clock = new MockClock(t);
  const rig = new Rig();
  const report = async (name: string, addresses: readonly string[]): Promise<void> => {
    clock.advance(bounds.agentAddressesMs);
    rig.agent.receive(Buffer.from('{"return": {}}\n'));
    rig.agent.refreshAddresses();
    await rig.answerSync();
    const listed = addresses.map((address) => ({ 'ip-address': address, prefix: 24 }));
    await rig.reply(`"return": ${JSON.stringify([{ name, 'ip-addresses': listed }])}`);
  };
  await report('e\x1b\n\u202eth0', [
    '127.0.0.1',
    '::1',
    'fe80::1%3',
    '<b>',
    '10.0.0.2',
    '10.0.0.2',
    'fd00::2%x',
  ]);
  t.same(rig.agent.addresses, [
    { interface: 'e???th0', address: '10.0.0.2', prefix: 24 },
    { interface: 'e???th0', address: 'fd00::2', prefix: 24 },
  ]);
  await report(
    'x'.repeat(500),
    Array.from({ length: 200 }, (_, i) => `10.0.0.${i}`),
  );
  t.equal(rig.agent.addresses?.length, bounds.agentAddressesMax);
  t.equal(rig.agent.addresses?.[0]?.interface.length, bounds.agentInterfaceMaxChars);
  clock.advance(bounds.agentFirstAnswerMs);
  t.equal(rig.agent.addresses, null);
});
