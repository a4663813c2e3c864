/** A guest's file systems are thawed, whatever becomes of the backup that froze them. */
import { createInterface } from 'node:readline';
import { PassThrough } from 'node:stream';
import t from 'tap';
import type { Test } from 'tap';

import { GuestAgent } from '../../src/adapters/qemu/guest-agent.js';
import { listenToGuest } from '../../src/adapters/qemu/guest-channel.js';
import { bounds } from '../../src/lib/bounds.js';
import { MockClock } from '../support/mock-clock.js';
import { socketPair } from '../support/socket-pair.js';

interface Guest {
  frozen: boolean;
  refuses: boolean;
}

const soon = (clock: MockClock, holds: () => boolean): Promise<boolean> =>
  clock.until(holds, bounds.agentPingMs);

async function agentOf(t: Test, clock: MockClock, guest: Guest): Promise<GuestAgent> {
  const [ours, socket] = socketPair();
  let ready = false;
  const channel = listenToGuest(
    ours,
    true,
    () => (ready = true),
    (text) => t.fail(text),
  );
  t.teardown(() => [socket.destroy(), channel.close()]);
  socket.write('{"half of a line from before a failover\n');
  createInterface(socket).on('line', (line) => {
    if (!line.startsWith('{')) return void socket.write('{"error": {"desc": "JSON parse error"}}\n');
    const { execute, id } = JSON.parse(line) as { execute: string; id?: number };
    const freezes = execute === 'guest-fsfreeze-freeze';
    if (freezes && guest.refuses)
      return void socket.write(`${JSON.stringify({ id, error: { desc: 'disabled' } })}\n`);
    if (freezes || execute === 'guest-fsfreeze-thaw') guest.frozen = freezes;
    const status = guest.frozen ? 'frozen' : 'thawed';
    socket.write(`${JSON.stringify({ id, return: execute === 'guest-fsfreeze-status' ? status : {} })}\n`);
  });
  t.ok(await soon(clock, () => ready), 'an answer makes it ready');
  return channel.agent!;
}

void t.test('by the backup', async (t) => {
  const clock = new MockClock(t);
  const guest = { frozen: false, refuses: false };
  const agent = await agentOf(t, clock, guest);
  t.equal(await agent.freeze(), null);
  t.ok(guest.frozen);
  t.ok(agent.thaw(), 'it was frozen all the time');
  t.ok(await clock.until(() => !guest.frozen));
});

void t.test('by the daemon, if the backup is killed', async (t) => {
  const clock = new MockClock(t);
  const guest = { frozen: false, refuses: false };
  const agent = await agentOf(t, clock, guest);
  await agent.freeze();
  clock.advance(bounds.agentFrozenMs);
  t.ok(await clock.until(() => !guest.frozen));
  t.notOk(agent.thaw(), 'a backup that comes late learns of it');
});

void t.test('by the next primary, which finds it frozen', async (t) => {
  const clock = new MockClock(t);
  const guest = { frozen: true, refuses: false };
  await agentOf(t, clock, guest);
  t.ok(await soon(clock, () => !guest.frozen));
});

void t.test('an agent that refuses says why', async (t) => {
  const clock = new MockClock(t);
  const agent = await agentOf(t, clock, { frozen: false, refuses: true });
  t.equal(await agent.freeze(), 'disabled');
  t.notOk(agent.thaw());
});

interface Request {
  readonly execute: string;
  readonly id?: number;
}

/** The test answers for the guest. `requests` returns those since its last call. */
function scripted(): {
  agent: GuestAgent;
  requests: () => Request[];
  answer: (id: unknown, value: unknown) => void;
} {
  const socket = new PassThrough();
  const agent = new GuestAgent(socket, () => undefined);
  const lines = (): string[] =>
    String(socket.read(socket.readableLength) ?? '')
      .split('\n')
      .filter(Boolean);
  return {
    agent,
    requests: () => lines().map((line) => JSON.parse(line) as Request),
    answer: (id, value) => agent.receive(Buffer.from(`${JSON.stringify({ id, return: value })}\n`)),
  };
}

void t.test('polls that have queued behind a slow hook cause one thaw', async (t) => {
  const { agent, requests, answer } = scripted();
  answer(undefined, {});
  for (let second = 0; second < 5; second++) agent.poll();
  const queued = requests();
  t.equal(queued.length, 5);
  for (const { id } of queued) {
    answer(id, 'frozen');
    agent.poll();
  }
  t.equal(requests().filter(({ execute }) => execute === 'guest-fsfreeze-thaw').length, 1);
});

void t.test('a freeze waits for the first answer of a guest that has just resumed', async (t) => {
  const clock = new MockClock(t);
  const { agent, requests, answer } = scripted();
  const frozen = agent.freeze();
  answer(undefined, {});
  const sent: Request[] = [];
  await clock.until(() => sent.push(...requests()) > 0, bounds.pollMs);
  answer(sent[0]?.id, 1);
  t.equal(await frozen, null);
});
