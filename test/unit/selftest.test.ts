/** The verdicts and measurements of `falcon selftest` on a simulated guest, and what it refuses. */
import { existsSync, mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import t, { type Test } from 'tap';

import { SelftestAgent } from '../../src/hosts/selftest/agent.js';
import type { Relayed } from '../../src/hosts/selftest/relay.js';
import { mebibyte } from '../../src/lib/disks.js';
import { monotonicMs, sleep } from '../../src/lib/time.js';
import { Client, noLoad } from '../../src/operations/selftest/client.js';
import { examineGuest, noteFaults, passGuest } from '../../src/operations/selftest/guest-checks.js';
import { measureDirtyRate, sample } from '../../src/operations/selftest/measure.js';
import { faultKinds, guestLimits, interruptSources } from '../../src/operations/selftest/protocol.js';
import { Checks } from '../../src/operations/selftest/report.js';
import { testSpecOf } from '../../src/operations/selftest/test-config.js';
import { temporaryDirectory } from '../support/directory.js';
import { MockClock } from '../support/mock-clock.js';

const intervalMs = 10;

class Guest {
  readonly values: number[] = [];
  readonly faults = faultKinds.map(() => 0);
  stalled = '';
  clockOffsetMs = 0;
  bytesPerSecond = Infinity;
  roundTripMs = 1;
  readsToDrop = 0;
  private pages = 0;

  answer(request: Buffer): Relayed | null {
    const [id = 0, kind, , , key = 0, pages = 0, sweep = 0] = new Uint32Array(request.buffer);
    if (kind === 2 && this.readsToDrop-- > 0) return null;
    if (kind === 1) this.values[key] = id;
    const most = this.pages + (this.bytesPerSecond / 4096) * (intervalMs / 1000);
    this.pages = Math.max(this.pages, Math.min(pages, most));
    const interrupts = interruptSources.map((source) => (source === this.stalled ? 0 : id));
    const values = this.values.slice(key, key + guestLimits.keysPerRead);
    const words = Uint32Array.of(id, 1, 0, 0, this.pages, sweep, ...this.faults, ...interrupts, ...values);
    const reply = Buffer.from(words.buffer);
    reply.writeBigUInt64LE(BigInt(1e6 * (monotonicMs() + this.clockOffsetMs)), 8);
    return { datagram: reply.toString('base64'), roundTripMs: this.roundTripMs };
  }
}

function clientOf(t: Test, guest: Guest): Client {
  new MockClock(t).run();
  return new Client({
    send: (datagram) => [Promise.resolve(null), Promise.resolve(guest.answer(datagram))],
    intervalMs,
    patienceMs: 3000,
    interrupt: { check: () => undefined, pause: sleep },
  });
}

const failovers: readonly [name: string, harm: (guest: Guest) => unknown, failed: RegExp][] = [
  ['a lost request', (guest) => (guest.readsToDrop = 2), /^$/],
  ['a lost write', (guest) => (guest.values[7] = 0), /^writes: 1 of \d+ acknowledged/],
  ['a lost IPI', (guest) => (guest.stalled = 'IPI on vCPU 3'), /^interrupts: .* no IPI on vCPU 3$/],
  ['a clock that jumps', (guest) => (guest.clockOffsetMs = 900), /^clock: it has gained 900 ms$/],
  ['a clock that lags', (guest) => (guest.clockOffsetMs = -900), /^clock: it has lost 900 ms$/],
  ['a fault that the guest finds', (guest) => (guest.faults[1] = 2), /^registers: .*: 2$/],
];

for (const [name, harm, failed] of failovers) {
  await t.test(`the verdict on ${name}`, async (t) => {
    const [guest, checks] = [new Guest(), new Checks()];
    const client = clientOf(t, guest);
    const [before] = await sample(client, { ...noLoad, kind: 'write' });
    harm(guest);
    await Promise.allSettled([examineGuest(client, before!, checks)]);
    noteFaults(client, checks);
    passGuest(client, checks);
    const failures = checks.all.filter(({ result }) => result === 'fail');
    t.match(failures.map((check) => `${check.name}: ${check.detail}`).join(), failed);
  });
}

await t.test('the dirty rate is what the guest achieves while it is protected and responsive', async (t) => {
  const guest = new Guest();
  const client = clientOf(t, guest);
  const measure = async (protectedSteps = Infinity): Promise<unknown[]> => {
    const isProtected = (): Promise<boolean> => Promise.resolve(protectedSteps-- > 0);
    const { bytesPerSecond, steps } = await measureDirtyRate(client, {
      mostBytesPerSecond: 512 * mebibyte,
      replyMs: 1,
      isProtected,
    });
    return [Math.round(bytesPerSecond / mebibyte), steps.at(-1)?.limit];
  };
  t.same(await measure(), [512, null]);
  t.same(await measure(2), [16, 'protection']);
  guest.bytesPerSecond = 50 * mebibyte;
  t.same(await measure(), [50, 'throughput']);
  guest.roundTripMs = 200;
  t.same(await measure(), [0, 'latency']);
});

await t.test('an agent acts on no other VM', async (t) => {
  const directory = join(temporaryDirectory(t), 'vm');
  const charge = { cluster: 'selftest-0a1b2c3d', directory, limitMs: 60_000 };
  const agent = new SelftestAgent((line) => t.comment(line));
  await t.rejects(agent.kill({ node: 'h1', step: 'kill' }), { code: 'REQUEST_INVALID' });
  agent.open(charge);
  mkdirSync(directory, { mode: 0o700 });
  const other = { version: 1, cluster: charge.cluster, nodes: [{ name: 'h1', address: '127.0.0.1' }] };
  writeFileSync(join(directory, 'falcon.json'), JSON.stringify(other));
  await agent.close();
  t.ok(existsSync(join(directory, 'falcon.json')), "one that was made in the test VM's place stays");
  t.throws(() => agent.open(charge), { code: 'CLUSTER_EXISTS' });
});

await t.test('hosts that cannot fail over, and settings that would change what is tested', (t) => {
  const setup = {
    machines: ['h1', 'h2'],
    witnesses: ['h3'],
    fabric: 'tcp',
    autoAccelerator: true,
    vm: {},
    settings: null,
  };
  t.throws(() => testSpecOf({ ...setup, witnesses: [] }), { code: 'USAGE' });
  t.throws(() => testSpecOf({ ...setup, machines: ['h1'], witnesses: ['h2', 'h3'] }), { code: 'USAGE' });
  const settings = join(temporaryDirectory(t), 'settings.json');
  t.throws(() => testSpecOf({ ...setup, settings }), { code: 'USAGE' });
  writeFileSync(settings, '{ "output": { "release": "immediate" } }');
  t.throws(() => testSpecOf({ ...setup, settings }), { code: 'CONFIG_INVALID' });
  writeFileSync(settings, '{ "verbs": { "trafficClass": 106 } }');
  t.has(testSpecOf({ ...setup, settings }).settings, { verbs: { followAddress: true, trafficClass: 106 } });
  t.end();
});
