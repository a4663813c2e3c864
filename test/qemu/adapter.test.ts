// The adapter that falcond uses: real QEMUs on real rings, one that boots and one that is filled from it.
import { execFileSync, spawn } from 'node:child_process';
import { closeSync, openSync, readFileSync, statSync, symlinkSync, writeFileSync, writeSync } from 'node:fs';
import { dirname, join } from 'node:path';

import t from 'tap';

import { guestUser } from '../../src/adapters/qemu/guest-user.js';
import { isOlderProcess } from '../../src/adapters/qemu/qemu-release.js';
import { bounds } from '../../src/lib/bounds.js';
import { temporaryDirectory } from '../support/directory.js';
import { refusal } from '../support/refusal.js';
import { Host, READY_MS } from './host.js';
import { cannotRun, qemuBinary } from './lab.js';
import { until } from './lines.js';
import { copyPages, differingPages } from './pages.js';

t.setTimeout(1_200_000);
const skip = cannotRun();

/** State, parent and group come behind the name, which may hold anything. */
function groupOf(pid: number | null): string | undefined {
  return readFileSync(`/proc/${pid}/stat`, 'latin1').split(') ').at(-1)?.split(' ')[2];
}

void t.test('a guest boots, and another is filled from it', { skip }, async (t) => {
  const [source, target] = [new Host(t), new Host(t)];
  t.match(await refusal(source.guest.pause()), /^GUEST_WRONG_STATE stop: no guest runs/);
  t.same([source.guest.ramPath, source.guest.pid], [null, null]);

  await source.guest.start(source);
  t.equal(groupOf(source.guest.pid), String(source.guest.pid), 'signals to our group are not for it');
  await target.guest.prepare(target);
  t.same(target.happened, ['empty']);
  const { ramBytes } = source.guest;
  t.equal(statSync(target.ram).size, ramBytes + bounds.ramTrailerBytes, 'QEMU leaves the trailer alone');
  t.ok(statSync(target.ram).blocks * 512 >= ramBytes, 'its room is reserved');
  t.equal(
    execFileSync('cmp', ['-n', String(ramBytes), target.ram, '/dev/zero']).length,
    0,
    'and nothing is in it',
  );
  await until('the guest is ready', async () => source.happened.includes('ready'), READY_MS);
  t.same(source.happened, ['empty', 'ready']);
  for (const { guest, directory } of [source, target]) {
    const user = String(guestUser(directory));
    const rights = rightsOf(guest.pid ?? 0);
    t.match(rights, { Uid: [user, user, user, user], Groups: [user], NoNewPrivs: ['1'], Seccomp: ['2'] });
    for (const set of ['CapInh', 'CapPrm', 'CapEff', 'CapAmb']) t.match(rights[set], [/^0+$/], `no ${set}`);
  }

  t.match(await refusal(source.guest.saveState(source.statePath)), /^GUEST_WRONG_STATE .*'running'/);
  t.match(await refusal(source.guest.dirtyStop()), /^GUEST_WRONG_STATE the dirty log is off/);
  await source.guest.dirtyStart();
  await until('an idle guest writes something', async () => (await source.dirty()).length > 0);
  await source.guest.pause();
  const { bytes } = await source.guest.saveState(source.statePath);
  t.equal(statSync(source.statePath).size, bytes);
  copyPages(source.ram, target.ram, differingPages(source.ram, target.ram, ramBytes));
  t.same(await target.guest.loadState(source.statePath), { bytes });
  await target.guest.dirtyStart();
  await target.guest.resume();
  let moved: number[] = [];
  await until('the loaded guest writes', async () => (moved = await target.dirty()).length > 0);
  t.ok(moved.length > 0 && moved.length < ramBytes / bounds.guestPageBytes / 2, `${moved.length} pages`);
  t.same(target.happened, ['empty'], 'it runs, and does not say again that it is ready');
  t.match(await refusal(target.guest.loadState(source.statePath)), /^GUEST_WRONG_STATE/);
  await target.guest.pause();
  t.match(await refusal(target.guest.loadState(target.dirtyPath)), /^GUEST_STATE_INVALID/);

  // Filled once more: now it is a machine that has run.
  copyPages(source.ram, target.ram, differingPages(source.ram, target.ram, ramBytes));
  await target.guest.loadState(source.statePath);
  for (const host of [source, target]) {
    await host.dirty();
    await host.guest.resume();
    await until('the resumed guest writes', async () => (await host.dirty()).length > 0);
  }
  t.same([source.happened.length, target.happened.length], [2, 1], 'both run');

  const [old] = target.memories();
  const { ram } = target;
  await target.guest.prepare(target);
  t.same(target.happened, ['empty', 'empty']);
  t.not(target.ram, ram);
  t.ok(
    old !== undefined && target.memories().length === 1 && !target.memories().includes(old),
    'the old one is gone',
  );
  await target.guest.stop();
  t.same(target.memories(), []);
  t.equal(target.guest.ramPath, null);

  t.ok(source.console().length > 0, 'the console is logged');
  source.kill();
  await until('its end is told', async () => source.happened.length === 3);
  t.match(source.happened[2], /^QEMU_LOST it ended with SIGKILL/);
  t.equal(source.guest.ramPath, null);
  await until('its memory is given back', async () => source.memories().length === 0);
  t.match(await refusal(source.guest.resume()), /^GUEST_WRONG_STATE/);
});

/** What the kernel says of the process, by its names. */
function rightsOf(pid: number): Record<string, string[]> {
  const lines = readFileSync(`/proc/${pid}/status`, 'latin1').trim().split('\n');
  const entries = lines.map((line): [string, string[]] => [
    line.split(':')[0] ?? '',
    line.split(/\s+/).slice(1),
  ]);
  return Object.fromEntries(entries);
}

void t.test('a guest inherits half-filled memory, but no late write to it', { skip }, async (t) => {
  const host = new Host(t);
  await host.guest.prepare(host);
  const last = host.guest.ramBytes - 4;
  const source = openSync(host.ram, 'r+');
  t.teardown(() => closeSync(source));
  for (const at of [4096, last]) writeSync(source, 'sent', at);
  const textAt = (at: number): string => readFileSync(host.ram).toString('latin1', at, at + 4);

  await host.guest.prepare(host, true);
  writeSync(source, 'late', 4096);
  t.same([textAt(4096), textAt(last), textAt(8192)], ['sent', 'sent', '\0\0\0\0']);
  t.equal(statSync(host.ram).size, host.guest.ramBytes + bounds.ramTrailerBytes);
  t.equal(host.memories().length, 1);

  await host.guest.prepare(host);
  t.equal(textAt(4096), '\0\0\0\0', 'only when asked');
});

void t.test('a QEMU that ends before it can be filled', { skip }, async (t) => {
  const host = new Host(t);
  const prepared = refusal(host.guest.prepare(host));
  await until('QEMU has been started', async () => host.guest.pid !== null);
  host.kill();
  const said = await prepared;
  t.match(said, /^QEMU_FAILED .*; see .*qemu\.log$/);
  t.same(host.happened, ['empty'], 'only the caller is told');
  t.same(host.memories(), []);
  t.equal(host.guest.pid, null);
});

void t.test('a QEMU of a release before 0.4.0 is recognised, and starts no guest', { skip }, async (t) => {
  const binary = join(temporaryDirectory(t), 'qemu-system-x86_64');
  const older = readFileSync(qemuBinary(), 'latin1').replaceAll('clock-ns\0', 'clock-xx\0');
  writeFileSync(binary, older, { encoding: 'latin1', mode: 0o755 });
  symlinkSync(join(dirname(qemuBinary()), 'share'), join(dirname(binary), 'share'));
  for (const [path, isOlder] of [
    [qemuBinary(), false],
    [binary, true],
  ] as const) {
    const qemu = spawn(path, ['-machine', 'none', '-display', 'none'], { stdio: 'ignore' });
    t.equal(isOlderProcess({ pid: qemu.pid! }), isOlder);
    qemu.kill();
  }
  const host = new Host(t, { binary, isConfined: false, user: null });
  t.match(await refusal(host.guest.start(host)), /^QEMU_OUTDATED .* before 0\.4\.0$/);
  t.match(await refusal(host.guest.prepare(host)), /^QEMU_FAILED .* before 0\.4\.0/);
  t.equal(host.guest.pid, null);
});
