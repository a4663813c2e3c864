/**
 * The manual's second site. PostgreSQL loses all three hosts, the standby is promoted, and the VM fails back. The test prints the
 * data lost and the times to service. A guest that only counts its boots covers the faults of a standby, and the
 * packaged units.
 */
import { execFileSync } from 'node:child_process';
import { readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';

import t, { type Test } from 'tap';

import { type Argv, execute, Session } from '../../chaos/programs.js';
import { databaseArguments } from '../../../cluster/demo/askers.js';
import { reach } from '../../../cluster/demo/stage.js';
import { fillVolume, whyNoVolumes } from '../../faults/volumes.js';
import { mebibyte } from '../../../src/lib/disks.js';
import { repositoryRoot } from '../../../src/lib/root.js';
import { sleep, waitUntil } from '../../../src/lib/time.js';
import type { Health } from '../../../src/operations/observe/health.js';
import { bootsOn, writeBootCounter } from '../../support/boot-counter.js';
import { startProgram } from '../../support/consoles.js';
import { temporaryDirectory } from '../../support/directory.js';
import { cli, falcon, LiveCluster } from '../../support/live-cluster.js';
import { Machines, whyNoMachines } from '../../support/machines.js';
import { whyNoNamespaces } from '../../support/network.js';
import { makePoint, pointsOf, shows, sshToHere } from '../../support/points.js';
import { freePorts } from '../../support/ports.js';
import { mountVolumes } from '../../support/power-cut.js';
import { withProtection } from '../../support/steps/bed.js';

const timeout = 3_000_000;
const options = (): { skip: string | false; timeout: number } => ({
  skip: whyNoNamespaces() ?? whyNoVolumes() ?? false,
  timeout,
});
t.setTimeout(3 * timeout);

/** Two servers and a witness, by `falcon import` or `falcon restore`. */
async function makeSite(t: Test, verb: string, ...args: string[]): Promise<LiveCluster> {
  const common = ['--accelerator', 'tcg', '--fabric', 'tcp', '--lan', 'learn', '--backups', 'passive'];
  const cluster = await LiveCluster.initBy(
    (_init, ...words) => falcon(verb, ...words),
    t,
    ...args,
    ...common,
  );
  cluster.configure(({ nodes }) => ({ nodes: nodes.map((node, index) => ({ ...node, vm: index < 2 })) }));
  return cluster;
}

async function until(what: string, holds: () => Promise<boolean>): Promise<void> {
  if (!(await waitUntil(holds, { timeoutMs: 600_000, everyMs: 1000 })))
    throw new Error(`${what}: it does not happen`);
}

async function pointTimeOf({ directory }: LiveCluster): Promise<number> {
  const { standby } = (
    JSON.parse((await falcon('status', directory, '--json')).out) as Pick<Health, 'standby'>[]
  )[0]!;
  return Math.min(...standby!.hosts.map(({ pointAt }) => Date.parse(pointAt ?? '')));
}

const diskOf = ({ directory }: LiveCluster, node: string): string => join(directory, node, 'disks/disk0.raw');

void t.test('faults of a standby', options(), async (t) => {
  const folder = temporaryDirectory(t);
  const away = sshToHere(t);
  const repository = join(folder, 'points');
  const from = ['--from', `vault:${repository}`];
  const first = await makeSite(t, 'import', writeBootCounter(join(folder, 'disk.raw')), '--memory', '32M');
  const bootAndBackUp = async (count: number): Promise<string> => {
    await falcon(count === 1 ? 'up' : 'reset', first.directory);
    await bootsOn(diskOf(first, (await withProtection(first)).node), count);
    return (await makePoint(first.directory, '--repository', repository)).file;
  };
  const one = await bootAndBackUp(1);
  const second = await makeSite(t, 'restore', repository);
  const { directory } = second;
  mountVolumes(t, second, 256 * mebibyte);
  t.match(await falcon('standby', directory), { status: 8, err: /--from makes the cluster one/ });
  t.match(await falcon('standby', directory, ...from), { status: 0, out: /^h1 and h2: updated/ });
  t.ok(shows(one, diskOf(second, 'h2')), 'a host that restore has left empty has the point');
  t.match(await second.up(), { status: 8, err: /STANDBY_REFUSED.*--promote/ });
  t.match(await second.launch('h1'), { status: 8 });
  t.match(await second.up('--promote'), { status: 8, err: /TWIN_RUNNING/ });
  t.match(await falcon('status', directory), {
    status: 0,
    out: /^STOPPED: it is a standby of vault:\S+, with a lag\s+of\s+\d+/,
  });
  t.match((await falcon('list')).out, /standby/);
  t.notMatch((await falcon('doctor', directory)).out, /STANDBY_REFUSED/);
  t.match(await falcon('standby', first.directory, ...from, '--yes'), { status: 8, err: /falcon down/ });

  t.match(await falcon('disk', 'resize', first.directory, '--disk', 'disk0', '--size', '8M'), { status: 0 });
  const two = await bootAndBackUp(2);
  writeFileSync(away, '');
  t.match(await falcon('standby', directory), { err: /HOST_UNREACHABLE/ });
  rmSync(away);
  renameSync(two, `${two}.kept`);
  writeFileSync(two, readFileSync(`${two}.kept`).fill(7, 4096));
  t.match(await falcon('standby', directory), { status: 9, err: /BACKUP_INVALID/ });
  t.ok(shows(one, diskOf(second, 'h1')), 'neither a lost link nor a damaged point changes the disks');
  renameSync(`${two}.kept`, two);
  t.match(await falcon('points', 'verify', repository), { status: 0 });
  t.match(await falcon('standby', directory), { status: 0 });
  t.ok(
    shows(two, diskOf(second, 'h1')) && readFileSync(diskOf(second, 'h1')).length === 8 * mebibyte,
    'its disk grows',
  );

  const three = await bootAndBackUp(3);
  const repair = fillVolume(join(directory, 'h1'));
  t.match(await falcon('standby', directory), { status: 9, out: /^h2: updated/, err: /h1: .*ENOSPC/ });
  repair();
  t.ok(shows(two, diskOf(second, 'h1')) && shows(three, diskOf(second, 'h2')), 'a full host keeps its point');
  t.match((await falcon('status', directory)).out, /h1\s+is\s+behind/);

  t.match(await falcon('down', first.directory, '--force'), { status: 0 });
  const { file: four } = await makePoint(first.directory, '--repository', repository, '--full');
  writeFileSync(four, readFileSync(four).fill(7, 4096));
  t.match(await second.up('--promote'), { status: 9, err: /nothing was started.*falcon points remove/ });
  t.same(await second.replicas(), [], 'a promotion skips no point');
  writeFileSync(away, '');
  t.match(await second.up('--promote'), { status: 0, out: /^promoted at/, err: /no last update/ });
  rmSync(away);
  t.equal(await bootsOn(diskOf(second, (await withProtection(second)).node), 4), 4, 'the newest point boots');
  t.match(await falcon('down', directory, '--force'), { status: 0 });
  t.match(await falcon('standby', directory), { status: 8 });
  t.match(await falcon('points', 'remove', repository, basename(four)), { status: 0 });
  t.match(await falcon('standby', directory, ...from), {
    status: 2,
    err: /are overwritten[^]*--yes is missing/,
  });
  t.match(await second.up('--promote'), { status: 0 });
  t.equal(
    await bootsOn(diskOf(second, (await withProtection(second)).node), 5),
    5,
    'it keeps what it has written',
  );
  t.match(await falcon('verify', directory, '--disks'), { status: 0 });
});

function psql({ place }: LiveCluster, ...more: string[]): Argv {
  const { netns, host, port } = reach(place);
  return ['ip', 'netns', 'exec', netns, 'psql', ...databaseArguments(host, String(port)), ...more];
}

/** Waits until the database responds. */
async function query(cluster: LiveCluster, sql: string): Promise<string> {
  let reply = '';
  await until(sql, async () => {
    const { status, stdout } = await execute(psql(cluster, '-c', sql), 120_000);
    reply = stdout.trim();
    return status === 0;
  });
  return reply;
}

/** Commits rows until it is stopped or its connection breaks. `times`: when each was acknowledged. */
function startWriter(cluster: LiveCluster, times: number[]): () => Promise<void> {
  const session = new Session(psql(cluster));
  let isStopped = false;
  const writing = (async (): Promise<void> => {
    for (; !isStopped; await sleep(200)) {
      await session.request(`INSERT INTO rows VALUES (${times.length}) RETURNING n;`);
      times.push(Date.now());
    }
  })().catch(() => undefined);
  return async () => {
    isStopped = true;
    await Promise.race([writing, sleep(5000)]);
    await session.close();
  };
}

const countRows =
  'SELECT count(*) FROM (SELECT n, row_number() OVER (ORDER BY n) - 1 AS i FROM rows) t WHERE n = i';
const secondsSince = (at: number): number => Math.round((Date.now() - at) / 1000);

void t.test('PostgreSQL survives the loss of its site', options(), async (t) => {
  const image = execFileSync(join(repositoryRoot, 'cluster/image/build'), { encoding: 'utf8' }).trim();
  const folder = temporaryDirectory(t);
  sshToHere(t);
  const repository = `vault:${join(folder, 'points')}`;
  const first = await makeSite(t, 'import', image, '--memory', '512', '--port', '5432', '--ready', 'agent');
  const schedule = ({ directory }: LiveCluster, ...more: string[]): ReturnType<typeof falcon> =>
    falcon('schedule', directory, '--to', repository, '--every', '1m', ...more);
  t.match(await first.up(), { status: 0 });
  await query(first, 'CREATE TABLE IF NOT EXISTS rows (n int PRIMARY KEY)');
  t.match(await schedule(first), { status: 0 });
  await until('the first point', async () => (await first.primary()).schedule?.last?.ok === true);

  const second = await makeSite(t, 'restore', join(folder, 'points'));
  t.match(await falcon('standby', second.directory, '--from', repository), { status: 0 });
  const endpoint = `127.0.0.1:${await freePorts(1)}`;
  const follower = startProgram(t, process.execPath, [
    cli,
    'standby',
    second.directory,
    '--follow',
    '--metrics',
    endpoint,
  ]);

  await t.test('a test of the standby does not end its updates', async (t) => {
    const file = join(temporaryDirectory(t), 'drill.qcow2');
    t.match(await falcon('backup', second.directory, '--to', file, '--download', '--format', 'raw'), {
      status: 0,
    });
    const drill = await LiveCluster.initBy(
      (_init, ...words) => falcon('restore', ...words),
      t,
      file,
      '--nodes',
      '1',
      '--accelerator',
      'tcg',
    );
    t.match(await drill.up(), { status: 0 });
    t.equal(await query(drill, countRows), '0');
  });

  const times: number[] = [];
  const stopWriter = startWriter(first, times);
  await until('an update with rows', async () => (await pointTimeOf(second)) > (times[10] ?? Infinity));
  t.match(
    await (await fetch(`http://${endpoint}/metrics`)).text(),
    /^falcon_standby_lag_seconds\{replica="h2".*\} \d/m,
  );
  await sleep(20_000);
  await withProtection(first);
  for (const replica of await first.replicas()) first.signalHost(replica, 'SIGKILL');
  const lostAt = Date.now();
  await stopWriter();

  const pointAt = Date.parse((await pointsOf(join(folder, 'points'))).at(-1)!.at);
  const promotedAt = Date.now();
  const promoted = await second.up('--promote');
  t.match(promoted, { status: 0, out: /^promoted at/m });
  const kept = Number(await query(second, countRows));
  const toService = secondsSince(promotedAt);
  // A point is named after its snapshot, which takes a moment.
  t.ok(
    kept >= times.filter((at) => at < pointAt - 10_000).length && kept > 10,
    'every row before the last point is there',
  );
  const lostSeconds = Math.round((lostAt - (times[kept] ?? lostAt)) / 1000);
  t.comment(
    `failover: ${times.length - kept} of ${times.length} rows and ${lostSeconds} s lost; service ${toService} s after the command`,
  );
  await follower.out.expect(/is no standby/);
  await withProtection(second);

  times.length = kept;
  const stopSecondWriter = startWriter(second, times);
  await until('a point of the second site', async () => (await second.primary()).schedule?.last?.ok === true);
  t.match((await second.primary()).schedule?.last?.detail, /incremental/);
  t.match(await first.up(), { status: 8, err: /TWIN_RUNNING.*has continued its repository/ });
  t.match(await falcon('down', first.directory), { status: 0 });
  const converted = await falcon('standby', first.directory, '--from', repository, '--yes');
  t.equal(converted.status, 0);
  t.comment(`failback: ${converted.out.trim()}`);
  await stopSecondWriter();
  const downAt = Date.now();
  t.match(await falcon('down', second.directory), { status: 0 });
  const last = await makePoint(second.directory, '--repository', repository);
  t.equal(last.kind, 'incremental');
  t.match(await first.up('--promote'), { status: 0 });
  t.equal(Number(await query(first, countRows)), times.length, 'a failback loses no row');
  t.comment(`failback: service ${secondsSince(downAt)} s after the shutdown began`);
  await withProtection(first);
  t.match(await falcon('verify', first.directory, '--disks'), { status: 0 });
  await until('a point of the first site', async () => (await first.primary()).schedule?.last?.ok === true);
});

void t.test(
  "the first site's hosts boot after a promotion",
  { skip: whyNoMachines() ?? false, timeout },
  async (t) => {
    const deb = execFileSync(join(repositoryRoot, 'cluster/package/build'), ['--for-tests'], {
      encoding: 'utf8',
    }).trim();
    const hosts = ['h1', 'h2', 'h3'];
    const machines = await Machines.start({ names: [...hosts, 'd1'], deb });
    t.teardown(() => machines.stop());
    const folder = temporaryDirectory(t);
    const [shop, repository] = [join(folder, 'shop'), 'root@d1:/srv/shop'];
    const atFirst = (verb: string, ...more: string[]) => machines.falcon(verb, shop, ...more);
    const atSecond = (command: string): string => machines.output('d1', command);
    const prints = (run: () => { out: string }, text: RegExp): Promise<void> =>
      until(text.source, async () => text.test(run().out));
    const unit = 'falcon-standby@shop-dr';

    const guest = [
      writeBootCounter(join(folder, 'disk.raw')),
      '--memory',
      '32M',
      '--address',
      '10.88.0.50/24',
    ];
    const members = ['--host', 'root@h1', '--host', 'root@h2', '--witness', 'root@h3', '--bridge', 'br0'];
    t.match(atFirst('import', ...guest, ...members), { status: 0 });
    t.match(atFirst('up'), { status: 0 });
    t.match(atFirst('schedule', '--to', repository, '--every', '1m', '--keep-daily', '30'), { status: 0 });
    await prints(() => atFirst('schedule'), /full backup/);
    atSecond('falcon restore /root/shop-dr /srv/shop --name shop-dr --unchecked --host root@d1 --bridge br0');
    atSecond(`falcon standby shop-dr --from /srv/shop && systemctl enable --now ${unit}`);
    await prints(() => machines.ssh('d1', `journalctl -u ${unit}`), /updated to/);

    atSecond(`systemctl stop ${unit}`);
    await prints(() => atFirst('health'), /^PROTECTED.*the standby shop-dr\S* has stopped following/);
    t.equal(atFirst('health').status, 1);
    atSecond(`systemctl start ${unit}`);
    await until('the standby follows again', async () => atFirst('health').status === 0);

    await Promise.all(hosts.map((name) => machines.kill(name)));
    t.match(atSecond('falcon up shop-dr --promote'), /every 1 min to root@d1:.srv.shop, keeping 30 daily/);
    await prints(() => machines.ssh('d1', `systemctl is-active ${unit}`), /^inactive/);
    await prints(() => machines.ssh('d1', 'falcon schedule shop-dr'), /ago: root@d1/);

    await Promise.all(hosts.map((name) => machines.boot(name)));
    await prints(() => atFirst('health'), /^DOWN: shop-dr\S* has replaced this site.*falcon standby/);
    for (const name of hosts)
      t.equal(machines.ssh(name, 'pgrep qemu-system').out, '', `${name} boots no guest`);
    t.equal(atSecond('falcon serves shop-dr').trim(), 'serves');

    t.match(atFirst('down'), { status: 0 });
    t.match(atFirst('standby', '--from', repository, '--yes'), { status: 0 });
    atSecond('falcon down shop-dr --force && falcon backup shop-dr --repository /srv/shop');
    t.match(atFirst('up', '--promote'), { status: 0, out: /^PROTECTED/m });
    t.match(machines.ssh('d1', 'falcon up shop-dr'), { status: 8, err: /TWIN_RUNNING/ });
  },
);
