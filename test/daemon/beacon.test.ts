/** A real beacon beside a process that stands in for QEMU, and a member's real port. */
import { spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { fileURLToPath } from 'node:url';

import t, { type Test } from 'tap';

import { Bootstrap } from '../../src/adapters/control/bootstrap.js';
import { type GuestSignal, sendGuestSignal } from '../../src/adapters/control/guest-signal.js';
import type { Instruction } from '../../src/daemon/beacon/instruction.js';
import { bounds } from '../../src/lib/bounds.js';
import { formats } from '../../src/lib/formats.js';
import { waitUntil } from '../../src/lib/time.js';
import type { ShownGuest } from '../../src/ports/guest.js';
import { freePorts } from '../support/ports.js';

const program = fileURLToPath(new URL('../../src/daemon/beacon/main.js', import.meta.url));
const soon = { timeoutMs: 60_000, everyMs: 20 };
const key = { cluster: 'test-00000001', secret: randomBytes(bounds.secretBytes) };
const marked: GuestSignal = { node: 1, name: 'h2', incarnation: 2, mark: { view: 4, bootOp: 10 } };
t.setTimeout(300_000);
t.jobs = 4;

/** Member 0, which dials nobody. */
async function startPeer(t: Test): Promise<{ port: number; shown: ShownGuest[] }> {
  const port = await freePorts(2);
  const members = [0, 1].map((index) => ({
    ...{ index, name: `h${index + 1}`, address: '127.0.0.1' },
    ...{ port: port + index, incarnation: 2 },
  }));
  const shown: ShownGuest[] = [];
  const nothing = (): void => undefined;
  const bootstrap = await Bootstrap.start({
    ...{ ...key, members, self: members[0]!, fabric: 'tcp' },
    descriptor: () => new Uint8Array(),
    terms: () => ({}),
    versions: () => formats.protocol,
    remember: () => Promise.resolve(),
    onGuestShown: (_peer, guest) => shown.push(guest),
    ...{ onPeerUp: nothing, onPeerBack: nothing, onPeerDown: nothing },
    ...{ onPeerReplaced: nothing, onRefused: nothing },
  });
  t.teardown(() => bootstrap.close());
  return { port, shown };
}

async function startHost(t: Test, signal: GuestSignal) {
  const { port, shown } = await startPeer(t);
  const directory = `/nonexistent/${randomBytes(8).toString('hex')}`;
  const identity = { vmSocket: `${directory}/vm.sock`, user: null };
  const qemu = spawn('sh', ['-c', 'read line', '-netdev', `tap,falcon=${identity.vmSocket}`]);
  t.teardown(() => void qemu.kill());
  const instruction: Instruction = {
    cluster: key.cluster,
    secret: key.secret.toString('base64'),
    guest: { pid: qemu.pid!, identity, signal },
    destinations: [{ from: null, to: '127.0.0.1', port, isReached: true }],
  };
  const startBeacon = () => {
    const child = spawn(process.execPath, [program, directory], { stdio: ['pipe', 'inherit', 'inherit'] });
    t.teardown(() => void child.kill());
    child.stdin.write(`${JSON.stringify(instruction)}\n`);
    return { daemon: child.stdin, exit: once(child, 'exit') };
  };
  return { qemu, shown, startBeacon, isShown: () => waitUntil(() => shown.length > 0, soon) };
}

void t.test('a marked guest is shown without a daemon, until it exits', async (t) => {
  const { qemu, shown, startBeacon, isShown } = await startHost(t, marked);
  const beacon = startBeacon();
  beacon.daemon.end();
  t.ok(await isShown());
  t.same(shown[0], { mark: marked.mark });
  qemu.kill();
  t.same(await beacon.exit, [0, null]);
});

void t.test("a backup's guest is shown while its daemon hangs, and not once that has ended", async (t) => {
  const { startBeacon, isShown } = await startHost(t, { ...marked, mark: null });
  const beacon = startBeacon();
  t.ok(await isShown());
  beacon.daemon.end();
  t.same(await beacon.exit, [0, null]);
});

void t.test('the beacon of the next daemon takes over', async (t) => {
  const { startBeacon, isShown } = await startHost(t, marked);
  const first = startBeacon();
  first.daemon.end();
  t.ok(await isShown());
  startBeacon();
  t.same(await first.exit, [null, 'SIGKILL']);
});

void t.test('only a current member can show a guest', async (t) => {
  const { port, shown } = await startPeer(t);
  const peer = { from: null, to: '127.0.0.1', port };
  await sendGuestSignal(peer, { ...key, secret: randomBytes(bounds.secretBytes) }, marked);
  for (const other of [{ incarnation: 1 }, { name: 'h9' }, { node: 2 }, { mark: { view: -1, bootOp: 0 } }])
    await sendGuestSignal(peer, key, { ...marked, ...other });
  await sendGuestSignal(peer, key, { ...marked, mark: null });
  t.ok(await waitUntil(() => shown.length > 0, soon));
  t.same(shown, [{ mark: null }]);
});
