/** A process that only has the arguments of Falcon's is not found, does not block a start, and is not signalled. */
import { type ChildProcess, spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { chmodSync, copyFileSync, mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import t, { type Test } from 'tap';

import { parseConfig } from '../../src/api/config/config.js';
import { type ClusterPlace, nodePaths, shmDirectory } from '../../src/api/directory/cluster.js';
import { claimCluster, refuseElsewhere } from '../../src/api/host/claim.js';
import { guestIdentity } from '../../src/api/host/guest-identity.js';
import {
  daemonProcess,
  findTapWatch,
  refuseSecondStart,
  stopDaemons,
  stopOrder,
} from '../../src/api/host/lifecycle.js';
import { findGuestProcesses, findQemu, swtpmPrefix } from '../../src/lib/guest-processes.js';
import { hasEnded, isRunning, signalProcess } from '../../src/lib/process-identity.js';
import { commandLine } from '../../src/lib/processes.js';
import { temporaryDirectory } from '../support/directory.js';

const skip = process.geteuid?.() === 0 ? false : 'only root can start processes of other users';
const nobody = 65534;

function cluster(t: Test): ClusterPlace {
  const name = `test-${randomBytes(4).toString('hex')}`;
  const config = parseConfig({ version: 1, cluster: name, nodes: [{ name: 'h1', address: '127.0.0.1' }] });
  const directory = temporaryDirectory(t);
  mkdirSync(join(directory, 'h1'));
  t.teardown(() => rmSync(shmDirectory(name), { recursive: true, force: true }));
  return { directory, config };
}

function commandsOf({ directory }: ClusterPlace): Record<'daemon' | 'watch' | 'qemu' | 'swtpm', string[]> {
  const { vmSocket } = nodePaths(directory, 'h1');
  return {
    daemon: ['node', '--dir', directory, '--node', 'h1'],
    watch: ['node', 'watch', directory, 'h1'],
    qemu: ['qemu-system-x86_64', '-netdev', `tap,id=net0,fd=3,falcon=${vmSocket}`],
    swtpm: ['swtpm', '--log', `prefix=${swtpmPrefix(vmSocket)}`],
  };
}

/** An idle process with this command line. */
async function idle(
  t: Test,
  [argv0 = '', ...args]: readonly string[],
  user: number,
  perl = '/usr/bin/perl',
): Promise<ChildProcess> {
  const words = ['-e', '$| = 1; print 1; <STDIN>', '--', ...args];
  const child = spawn(perl, words, { argv0, uid: user, gid: user, cwd: '/', env: {} });
  t.teardown(() => child.kill('SIGKILL'));
  await once(child.stdout, 'data');
  return child;
}

const lives = ({ pid = 0 }: ChildProcess): boolean => commandLine(pid) !== null;

void t.test("other users' processes are left alone", { skip }, async (t) => {
  const place = cluster(t);
  const guest = guestIdentity(place, 'h1');
  const otherVm = guestIdentity(cluster(t), 'h1').user!;
  const commands = Object.values(commandsOf(place));
  const others = await Promise.all(
    [nobody, otherVm].flatMap((id) => commands.map((one) => idle(t, one, id))),
  );
  writeFileSync(nodePaths(place.directory, 'h1').pidFile, `${others[0]!.pid}\n`);
  claimCluster(place);
  t.equal(daemonProcess(place.directory, 'h1'), null);
  t.same([...findTapWatch(place.directory, 'h1'), ...findGuestProcesses(guest)], []);
  await t.resolves(refuseSecondStart(place, place.config.nodes));
  t.doesNotThrow(() => refuseElsewhere({ ...place, directory: `${place.directory}-copy` }));

  const { daemon, watch, qemu, swtpm } = commandsOf(place);
  const own = [await idle(t, qemu, guest.user!), await idle(t, swtpm, guest.tpmUser!)];
  own.push(await idle(t, daemon, 0), await idle(t, watch, 0));
  await stopDaemons(place, place.config.nodes, stopOrder, () => undefined);
  t.same(own.filter(lives), [], 'the real ones are ended');
  t.ok(others.every(lives));
});

void t.test("root's QEMU counts only while none has the guest's user", { skip }, async (t) => {
  const place = cluster(t);
  const guest = guestIdentity(place, 'h1');
  const starting = await idle(t, commandsOf(place).qemu, 0);
  t.match(findQemu(guest), [{ pid: starting.pid }]);
  const { pid } = await idle(t, commandsOf(place).qemu, guest.user!);
  t.same(
    findQemu(guest).map((found) => found.pid),
    [pid],
  );
});

void t.test('a setuid program that has become root is not the daemon', { skip }, async (t) => {
  const place = cluster(t);
  const perl = join(place.directory, 'perl');
  copyFileSync('/usr/bin/perl', perl);
  await idle(t, commandsOf(place).daemon, 0, perl);
  t.not(daemonProcess(place.directory, 'h1'), null);
  chmodSync(perl, 0o4700);
  t.equal(daemonProcess(place.directory, 'h1'), null);
});

void t.test('a process that has reused a pid is neither waited for nor signalled', { skip }, async (t) => {
  const place = cluster(t);
  const child = await idle(t, commandsOf(place).daemon, 0);
  const found = daemonProcess(place.directory, 'h1')!;
  const earlier = { ...found, startedAt: String(Number(found.startedAt) - 1) };
  t.same([isRunning(earlier), hasEnded(earlier), signalProcess(earlier, 'SIGKILL')], [false, true, false]);
  t.same([isRunning(found), hasEnded(found), signalProcess(found, 'SIGTERM')], [true, false, true]);
  t.same(await once(child, 'exit'), [null, 'SIGTERM']);
  t.ok(hasEnded(found));
});
