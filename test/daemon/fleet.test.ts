/** The manager of a fleet through the real command line: three daemons of this machine, and hosts that are files. */
import { spawnSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';

import type { FleetEvent, FleetHost, FleetVm } from '../../src/api/admin/fleet.js';
import type { StatusRow } from '../../src/api/admin/status.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { signal } from '../../src/lib/processes.js';
import { waitUntil } from '../../src/lib/time.js';
import { changeSimulated, readSimulated } from '../../src/manager/simulator.js';
import { temporaryDirectory } from '../support/directory.js';
import { allRounds } from '../support/rounds.js';

const timeoutMs = 300_000;
const soonMs = 60_000;
/** Each look starts the command line. */
const polling = { timeoutMs: soonMs, everyMs: 500 };
t.setTimeout(timeoutMs);

t.test('a fleet', { timeout: timeoutMs }, async (t) => {
  const folder = temporaryDirectory(t);
  const directory = join(folder, 'm');
  const run = (...words: string[]): { status: number | null; out: string; err: string } => {
    const { status, stdout, stderr } = spawnSync(
      process.execPath,
      [join(repositoryRoot, 'dist/src/cli/main.js'), ...words],
      { encoding: 'utf8', env: { ...process.env, FALCON_FLEET: directory }, timeout: 60_000 },
    );
    return { status, out: stdout, err: stderr };
  };
  const falcon = (line: string, ...more: string[]): ReturnType<typeof run> =>
    run(...line.split(' '), ...more);
  const done = (line: string, ...more: string[]): string => {
    const ran = falcon(line, ...more);
    t.equal(ran.status, 0, `${line}: ${ran.err}`);
    return ran.out;
  };
  const script = (host: string): string => join(folder, `${host}.json`);
  const hosts = (): FleetHost[] => JSON.parse(falcon('host list --json').out || '[]') as FleetHost[];
  const vms = (): FleetVm[] => JSON.parse(falcon('vm list --json').out || '[]') as FleetVm[];
  const becomes = async (host: string, state: string): Promise<void> => {
    const is = (): boolean => hosts().find(({ name }) => name === host)?.state === state;
    t.ok(await waitUntil(is, polling), `${host} becomes ${state}`);
  };
  /** States pass faster than a command can tell them. */
  const ordered = async (host: string): Promise<void> => {
    const isReset = (): boolean => readSimulated(script(host)).orders.length > 0;
    t.ok(await waitUntil(isReset, { timeoutMs: soonMs, everyMs: 20 }), `${host} is reset`);
  };
  const isProtected = async (): Promise<void> => {
    let seen: FleetVm[] = [];
    const whole = (): boolean =>
      (seen = vms()).every(({ members }) =>
        members.every(({ state }) => state === 'serves' || state === 'whole'),
      );
    t.ok(await waitUntil(whole, polling), JSON.stringify(seen));
  };

  done(`fleet init ${directory}`);
  t.match(done(`up ${directory}`), /serves/);
  t.teardown(() => run('down', directory));
  t.match(falcon('host list'), { status: 0, out: /no hosts/ });

  const names = ['h1', 'h2', 'h3', 'h4', 'h5'];
  for (const name of names) {
    writeFileSync(script(name), '{}');
    done(`host add ${name} --zone a --memory 4G --bmc simulator:// --simulated`, script(name));
  }
  t.match(falcon('host add h1 --simulated', script('x')), {
    status: 8,
    err: /CHANGE_REFUSED.*there is a host h1 already/,
  });
  t.match(falcon('host add h9 --bmc ipmi://a:b@c --simulated', script('x')), { err: /others can see/ });
  writeFileSync(script('h8'), '{}');
  done('host add h8 --memory 4G --vcpus 8 --disk 10G --simulated', script('h8'));
  t.match(done('host list'), /h8 .* 4096 MiB, 8 vCPUs, 10 GiB disk/);
  done('host remove h8');
  for (const name of ['v1', 'v2', 'v3']) done(`vm add ${name} --simulated 1G`);
  t.match(falcon('vm add v4 --simulated 64G'), { status: 8, err: /not enough hosts/ });
  await isProtected();

  t.match(done('host list'), /h1 +Disabled .*falcon ha enable/);
  done('ha set kvm.ha.activity.check.max.attempts=2');
  done('ha set kvm.ha.activity.check.interval=0.2');
  done('ha set kvm.ha.recover.wait.period=2');
  done('ha set vm.replace.after=1');
  t.match(falcon('ha enable --zone b'), { status: 8, err: /there is no host in zone b/ });
  done('ha enable --zone a');
  await becomes('h1', 'Available');

  await t.test('a host hangs, and is well after a reset', async (t) => {
    changeSimulated(script('h1'), { health: 'hangs' });
    await ordered('h1');
    await becomes('h1', 'Available');
    t.same(readSimulated(script('h1')).orders, ['reset']);
  });

  await t.test('a host dies for good while the manager loses its own primary', async (t) => {
    changeSimulated(script('h2'), { health: 'silent', broken: true });
    await ordered('h2');
    const rows = JSON.parse(falcon(`status ${directory} --json`).out) as StatusRow[];
    const primary = rows.find((row) => !('error' in row) && row.role === 'primary');
    signal(primary !== undefined && !('error' in primary) ? primary.pid : 0, 'SIGKILL');
    await becomes('h2', 'Fenced');
    t.same(readSimulated(script('h2')).orders, ['reset', 'off']);
    await isProtected();
    t.ok(vms().every(({ members }) => members.every(({ host }) => host !== 'h2')));
    done(`up ${directory} --node ${primary?.node}`);
  });

  if (allRounds)
    await t.test('maintenance', async (t) => {
      const on = (host: string): number =>
        vms().filter(({ members }) => members.some((member) => member.host === host)).length;
      t.ok(on('h3') > 0);
      t.match(done('host maintain h3'), /h3 has no replicas/);
      t.equal(on('h3'), 0, 'they live elsewhere');
      t.match(done('host list'), /h3 +Ineligible \(maintenance\)/);
      t.match(done('host maintain h3 --over'), /can be used again/);
      await isProtected();
    });

  if (allRounds)
    await t.test(
      'many hosts are silent at once: the network is suspected, and no power is switched',
      async (t) => {
        const silent = ['h3', 'h4', 'h5'];
        const before = silent.map((host) => readSimulated(script(host)).orders);
        for (const host of silent) changeSimulated(script(host), { health: 'silent' });
        const isSuspected = (): boolean =>
          hosts().filter(({ name, why }) => silent.includes(name) && why.includes('the network is suspected'))
            .length === silent.length;
        t.ok(await waitUntil(isSuspected, polling), JSON.stringify(hosts()));
        for (const host of silent) changeSimulated(script(host), { health: 'well' });
        for (const host of silent) await becomes(host, 'Available');
        t.same(
          silent.map((host) => readSimulated(script(host)).orders),
          before,
        );
        await isProtected();
      },
    );

  await t.test('host HA is switched off for a zone', (t) => {
    done('ha disable --zone a');
    t.same([...new Set(hosts().map(({ state }) => state))], ['Disabled']);
    done('ha enable --zone a');
    t.end();
  });

  if (allRounds)
    await t.test('all members of the manager stop at once, and two of them start again', async (t) => {
      const before = done('ha set --json');
      const told = done(`events ${directory} --json`);
      done(`down ${directory}`);
      done(`up ${directory} --no-wait`);
      const rows = JSON.parse(falcon(`status ${directory} --json`).out || '[]') as StatusRow[];
      const last = rows.at(-1);
      if (last !== undefined && !('error' in last)) signal(last.pid, 'SIGKILL');
      t.same(done('ha set --json'), before);
      t.same(
        hosts().map(({ name }) => name),
        names,
      );
      t.equal(hosts().find(({ name }) => name === 'h2')?.healthy, false);
      t.ok(done(`events ${directory} --json`).startsWith(told.slice(0, 1000)), 'the story goes on');
    });

  const story = done(`events ${directory} --json --node h2`)
    .trim()
    .split('\n')
    .map((line) => (JSON.parse(line) as FleetEvent).text);
  for (const part of [
    /neighbours: inactive \(.*h1: inactive/,
    /^is reset$/,
    /^is switched off$/,
    /BMC reports Off/,
  ])
    t.ok(
      story.some((text) => part.test(text)),
      String(part),
    );
});
