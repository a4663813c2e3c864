/** The IPMI driver, through ipmitool, against a BMC with an IPv6 address that has only cipher suite 17. */
import t, { type Test } from 'tap';

import { waitUntil } from '../../src/lib/time.js';
import { UnconfirmedError } from '../../src/manager/bmc-retry.js';
import { checkPowerUrl } from '../../src/manager/controls.js';
import { IpmiPower } from '../../src/manager/ipmi.js';
import { type PowerOutcome, switchPower } from '../../src/manager/power.js';
import { Cipher17Bmc } from '../support/cipher-17-bmc.js';

// They spend their time waiting.
t.jobs = 8;
t.setTimeout(120_000);

async function start(t: Test, password = 'word'): Promise<[Cipher17Bmc, string]> {
  const bmc = new Cipher17Bmc(password);
  t.teardown(() => bmc.stop());
  return [bmc, await bmc.listen()];
}

function order(url: string, kind: 'reset' | 'off', timeoutMs = 25_000): Promise<PowerOutcome> {
  return switchPower(
    new IpmiPower(new URL(url), 'word'),
    { kind, inherited: false, timeoutMs },
    new AbortController().signal,
  );
}

for (const kind of ['reset', 'off'] as const)
  t.test(`${kind} survives a lost datagram and a busy BMC`, async (t) => {
    const [bmc, url] = await start(t);
    bmc.faults.push('lost', 'busy');
    t.match(await order(url, kind), { done: true, detail: 'done' });
    t.same(bmc.executed, [kind]);
  });

t.test('a slow handshake', async (t) => {
  const [bmc, url] = await start(t);
  bmc.handshakeDelayMs = 1200;
  t.match(await order(url, 'reset'), { done: true, detail: 'done' });
});

t.test('a reset without a response may have happened', async (t) => {
  const [bmc, url] = await start(t);
  bmc.faults.push('unanswered', 'unanswered', 'unanswered');
  const limit = new AbortController();
  const reset = new IpmiPower(new URL(url), 'word').reset(limit.signal);
  await waitUntil(() => bmc.executed.length > 0, { timeoutMs: 25_000, everyMs: 10 });
  limit.abort();
  const failure = await reset.catch((error: unknown) => error);
  t.ok(failure instanceof UnconfirmedError);
  t.match(failure, { message: 'no answer in time' });
});

t.test('a reset without a session has not happened', async (t) => {
  const [bmc, url] = await start(t);
  bmc.handshakeDelayMs = 60_000;
  t.match(await order(url, 'reset', 500), { done: false, says: 'unknown' });
});

t.test('a wrong password', async (t) => {
  const [, url] = await start(t, 'other');
  t.match(await order(url, 'off'), { done: false, says: 'unknown', detail: 'wrong user or password' });
});

t.test('options', async (t) => {
  const [bmc, url] = await start(t);
  await t.rejects(
    new IpmiPower(new URL(`${url}?cipher=3`), 'word').status(new AbortController().signal),
    /open session response/,
  );
  bmc.privilegeLimit = 3;
  t.match(await order(url, 'reset'), { done: false, detail: /privilege=operator/ });
  t.match(await order(`${url}?privilege=operator`, 'reset'), { done: true });
  for (const bad of [`${url}?privilege=king`, `${url}?cipher=aes`, 'redfish://'])
    t.throws(() => checkPowerUrl(bad), { code: 'REQUEST_INVALID' }, bad);
});
