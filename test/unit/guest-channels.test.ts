/** Floods, hangs and exceptions on the channels from a guest. */
import { openSync, readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { Duplex, PassThrough } from 'node:stream';
import { setImmediate as turn } from 'node:timers/promises';

import t from 'tap';

import { GuestAgent } from '../../src/adapters/qemu/guest-agent.js';
import { listenToGuest } from '../../src/adapters/qemu/guest-channel.js';
import { keepLog } from '../../src/adapters/qemu/guest-log.js';
import { QmpClient } from '../../src/adapters/qemu/qmp.js';
import { bounds } from '../../src/lib/bounds.js';
import { temporaryDirectory } from '../support/directory.js';
import { planted, testJob } from '../support/jobs.js';
import { MockClock } from '../support/mock-clock.js';
import { socketPair } from '../support/socket-pair.js';

/** Its other end reads nothing. */
const stuckSocket = (): Duplex => new Duplex({ read: () => undefined, write: () => undefined });

for (const [hasAgent, last] of [
  [true, '{"return":{}}\n'],
  [false, 'ready\n'],
] as const) {
  await t.test(
    `a flood on the ${hasAgent ? 'agent' : 'readiness'} port is throttled, and loses nothing`,
    async (t) => {
      const clock = new MockClock(t);
      const [ours, socket] = socketPair();
      const { burst, perSecond } = bounds.guestPortBytes;
      let readyAt = 0;
      const channel = listenToGuest(
        ours,
        hasAgent,
        () => (readyAt = performance.now()),
        (text) => t.fail(text),
      );
      socket.on('error', () => socket.destroy());
      t.teardown(() => [socket.destroy(), channel.close()]);
      const startedAt = performance.now();
      socket.write(`${'y\n'.repeat((burst + perSecond) / 2)}${last}${'y\n'.repeat(100)}`);
      t.ok(await clock.until(() => readyAt > 0, 5));
      t.ok(readyAt - startedAt >= 1000);
    },
  );
}

await t.test('an agent that floods and reads nothing gets few requests', async (t) => {
  const clock = new MockClock(t);
  const socket = stuckSocket();
  const agent = new GuestAgent(socket, () => undefined);
  const frozen = '{"return":"frozen"}\n';
  agent.poll();
  agent.receive(Buffer.from(frozen.repeat(1000)));
  t.ok(socket.writableLength < 100, 'one sync');
  for (let polls = 0; polls < 1000; polls++) {
    agent.poll();
    agent.receive(Buffer.from(frozen));
  }
  t.ok(socket.writableLength < 2 * bounds.agentBacklogMaxBytes);
  const first = agent.freeze();
  t.match(await agent.freeze(), /busy/);
  clock.advance(bounds.agentFreezeMs);
  t.match(await first, /does not respond/);
});

await t.test(
  "a flood is dropped from the guest's log, and an exception does not block its writer",
  async (t) => {
    const clock = new MockClock(t);
    const path = join(temporaryDirectory(t), 'log');
    const stream = new PassThrough();
    const warnings: string[] = [];
    let seen = 0;
    keepLog(testJob(t, warnings), [stream], openSync(path, 'a'), (chunk) => {
      if (chunk.includes('!')) planted();
      seen += chunk.length;
    });
    const { burst } = bounds.guestLogBytes;
    for (let chunks = 0; chunks < 48; chunks++) {
      stream.write(Buffer.alloc(burst / 16, 'y'));
      await turn();
    }
    t.equal(seen, 3 * burst, 'a console sees all');
    t.ok(await clock.until(() => statSync(path).size > burst));
    stream.write('!');
    await turn();
    stream.write('lost');
    await turn();
    t.match(warnings, [/^SIDE_JOB_FAILED: test: planted/]);
    t.equal(stream.readableLength, 0);
    clock.advance(bounds.jobBackOffMinMs);
    stream.end('login:');
    t.ok(await clock.until(() => readFileSync(path, 'latin1').endsWith('bytes dropped]\nlogin:')));
    t.ok(statSync(path).size < 1.1 * burst);
  },
);

await t.test('a flood of QMP events is read in batches, and hides no other event', async (t) => {
  const clock = new MockClock(t);
  const socket = stuckSocket();
  const events: string[] = [];
  new QmpClient(socket, { events: ['STOP'], onEvent: (name) => events.push(name) });
  const line = (name: string): string =>
    `{"timestamp": {"seconds": 1, "microseconds": 2}, "event": "${name}"}\r\n`;
  const flood = line('GUEST_CRASHLOADED').repeat(2000);
  socket.push(`${flood}${line('STOP')}${flood}${line('STOP').slice(0, 62)}`);
  await turn();
  socket.push(`${line('STOP').slice(62)}${flood}`);
  await turn();
  t.same(events, ['STOP']);
  clock.advance(bounds.qmpEventBytes.waitMaxMs);
  await turn();
  t.same(events, ['STOP', 'STOP']);
});
