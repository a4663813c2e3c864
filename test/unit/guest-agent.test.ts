/** A guest's file systems are thawed, whatever becomes of the backup that froze them. */
import { connect } from 'node:net';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import t from 'tap';
import type { Test } from 'tap';

import type { GuestAgent } from '../../src/adapters/qemu/guest-agent.js';
import { listenToGuest } from '../../src/adapters/qemu/guest-channel.js';
import { bounds } from '../../src/lib/bounds.js';
import { temporaryDirectory } from '../support/directory.js';
import { MockClock } from '../support/mock-clock.js';

interface Guest {
  frozen: boolean;
  refuses: boolean;
}

const soon = (clock: MockClock, holds: () => boolean): Promise<boolean> =>
  clock.until(holds, bounds.agentPingMs);

async function agentOf(t: Test, clock: MockClock, guest: Guest): Promise<GuestAgent> {
  const path = join(temporaryDirectory(t), 'agent');
  let ready = false;
  const channel = await listenToGuest(
    path,
    true,
    () => (ready = true),
    (text) => t.fail(text),
  );
  const socket = connect(path);
  t.teardown(() => [socket.destroy(), channel.close()]);
  socket.write('{"half of a line from before a failover\n');
  createInterface(socket).on('line', (line) => {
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
