/** Three servers and a LAN: Debian machines with the package, reached by ssh, on which a VM lives through what happens to them. */
import { execFileSync } from 'node:child_process';
import { copyFileSync, cpSync, existsSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

import { RemoteClient } from '../../../cluster/demo/remote-client.js';
import type { ReplicaStatus, StatusRow } from '../../../src/api/admin/status.js';
import { formats, version as ownVersion } from '../../../src/lib/formats.js';
import { repositoryRoot } from '../../../src/lib/root.js';
import { waitUntil } from '../../../src/lib/time.js';
import { temporaryDirectory } from '../../support/directory.js';
import { Machines, whyNoMachines } from '../../support/machines.js';
import { expectServed } from '../../support/serving.js';

const cannot = whyNoMachines();
const skip = cannot === null ? {} : { skip: cannot };
const vm = '10.88.0.50';
const answerMs = 60_000;
// Twice what the file takes on two idle cores.
t.setTimeout(900_000);

/** The same package as one of another version, which speaks and writes other formats. */
function releaseOf(deb: string, folder: string, version: string, formats: object): string {
  const [tree, release] = [join(folder, version), join(folder, `${version}.deb`)];
  if (existsSync(release)) return release;
  execFileSync('dpkg-deb', ['--raw-extract', deb, tree]);
  const control = join(tree, 'DEBIAN/control');
  writeFileSync(control, readFileSync(control, 'utf8').replace(/^Version: .*/m, `Version: ${version}`));
  const before = join(tree, 'DEBIAN/preinst');
  writeFileSync(
    before,
    readFileSync(before, 'utf8').replace(/'[^']*' '\{.*\}'/, `'${version}' '${JSON.stringify(formats)}'`),
  );
  const path = join(tree, 'usr/lib/falcon/package.json');
  const manifest = JSON.parse(readFileSync(path, 'utf8')) as object;
  writeFileSync(path, JSON.stringify({ ...manifest, version, formats }));
  execFileSync('dpkg-deb', ['-Znone', '--build', tree, release], { stdio: 'ignore' });
  return release;
}

t.test('a VM on three machines', skip, async (t) => {
  const deb = execFileSync(join(repositoryRoot, 'cluster/package/build'), { encoding: 'utf8' }).trim();
  const machines = await Machines.start({ names: ['h1', 'h2', 'h3', 'spare'], deb });
  t.teardown(() => machines.stop());
  const dir = join(temporaryDirectory(t), 'vm');
  const falcon = (verb: string, ...more: string[]) => machines.falcon(...verb.split(' '), dir, ...more);

  const first = machines.names.slice(0, 3);
  const hosts = first.flatMap((name) => ['--host', `root@${name}`]);
  t.match(falcon('init', ...hosts, '--bridge', 'none0', '--address', `${vm}/24`), {
    status: 2,
    err: /has no bridge none0 .there are br0/,
  });
  const made = falcon('init', ...hosts, '--bridge', 'br0', '--address', `${vm}/24`);
  t.match(
    made,
    { status: 0, out: /each of h1, h2, h3 has its part in \/var\/lib\/falcon\/falcon-/ },
    made.err,
  );
  t.same(readdirSync(dir).sort(), ['falcon.json', 'secret'], 'votes and logs are on the hosts alone');
  const cluster = (JSON.parse(readFileSync(join(dir, 'falcon.json'), 'utf8')) as { cluster: string }).cluster;
  const there = `/var/lib/falcon/${cluster}`;

  const addresses = (): string[] =>
    first.map((name) => machines.ssh(name, 'ip -brief link show dev br0').out);
  const own = addresses();
  const up = falcon('up');
  t.match(up, { status: 0, out: new RegExp(`configured address: ${vm} port 6379`) }, up.err);
  t.same(addresses(), own, 'the LAN finds the hosts where they were');
  const rows = (): ReplicaStatus[] => {
    const { out } = falcon('status', '--json');
    return (JSON.parse(out || '[]') as StatusRow[]).filter((row): row is ReplicaStatus => !('error' in row));
  };
  const primary = (): ReplicaStatus | undefined =>
    rows().find(({ role, gate }) => role === 'primary' && gate === 'open');
  const whole = (): Promise<boolean> =>
    waitUntil(() => rows().filter(({ guest }) => guest.state === 'ready').length === 3, {
      timeoutMs: answerMs,
      everyMs: 500,
    });
  t.ok(await whole(), 'all have a copy');

  const client = await RemoteClient.start({
    netns: machines.operator,
    host: vm,
    port: 6379,
    seed: 5,
    depth: 1,
  });
  t.teardown(() => client.stop());
  await client.say('write', answerMs);
  await expectServed(t, client);

  await t.test('the host of the primary loses its power, and comes back', async (t) => {
    const lost = primary()?.node ?? '';
    await machines.kill(lost);
    await expectServed(t, client);
    // Nothing tells that its connections are dead.
    const isKnown = (): boolean => /UNPROTECTED: .*h\d is unreachable/.test(falcon('status').out);
    t.ok(await waitUntil(isKnown, { timeoutMs: answerMs, everyMs: 100 }), 'status says what that means');
    t.match(falcon('up'), { status: 4, err: new RegExp(`${lost}: falcon: HOST_UNREACHABLE`) });
    await machines.boot(lost);
    t.ok(await whole(), 'nobody has started its replica, and it has a copy');
    await expectServed(t, client);
  });

  await t.test('a host is shut down as for maintenance: its replica hands over first', async (t) => {
    const leaving = primary()?.node ?? '';
    t.match(machines.ssh(leaving, `systemctl stop falcond@${cluster}`), { status: 0 });
    t.match(
      machines.ssh(leaving, `journalctl -u falcond@${cluster} -o cat`).out,
      /handing over to h.[^]*this replica is not the primary/,
    );
    await expectServed(t, client);
    t.notMatch(
      machines.ssh(leaving, 'ip -brief link; ls /dev/shm').out,
      /vm[0-9a-f]{8}|falcon-/,
      'nothing stays',
    );
    t.match(falcon('up', '--node', leaving), { status: 0, out: /is back: its guest is synced/ });
  });

  await t.test('a host is rebooted by its own means', async (t) => {
    const leaving = primary()?.node ?? '';
    machines.ssh(leaving, 'mkdir -p /var/log/journal; journalctl --flush');
    await machines.shutDown(leaving);
    await expectServed(t, client);
    await machines.boot(leaving);
    t.match(
      machines.ssh(leaving, `journalctl -b -1 -u falcond@${cluster} -o cat`).out,
      /handing over to h.[^]*the VM does not need this host/,
    );
    t.ok(await whole(), 'its replica is back by itself');
    await expectServed(t, client);
  });

  await t.test('every host knows as much as the operator', async (t) => {
    const seen = machines.ssh('h2', `falcon status ${there}`);
    t.match(seen, { status: 0, out: /h1 +(primary|backup).*\nh2 +(primary|backup).*\nh3 +(primary|backup)/ });
    t.match(
      machines.ssh('h2', `falcon transfer-leader ${there} --to h2`).out,
      /transferred leadership to h2|h2 is the primary/,
    );
    const checked = falcon('doctor', '--json');
    t.same(
      (JSON.parse(checked.out) as { node: string }[]).map(({ node }) => node),
      ['h1', 'h2', 'h3', 'all'],
    );
    t.equal(checked.status, 0);
    // What it finds is true of the machine.
    machines.ssh('h1', 'ip link set br0 mtu 1400');
    const small = falcon('doctor');
    t.match(small, {
      status: 1,
      out: /BAD +VM's network +br0 takes 1400 bytes\n.*ip link set BRIDGE mtu 1500/,
    });
    machines.ssh('h1', 'ip link set br0 mtu 1500');
    const manual = machines.ssh('h1', 'zcat /usr/share/man/man1/falcon.1.gz').out;
    t.match(manual, /^\.SS falcon status DIR\n[^]*^\.SS falcon host list\n/m);
    t.match(machines.ssh('h1', 'falcon doctor'), { out: /Node +26/ }, 'also without a cluster');
    t.match(
      machines.ssh(
        'h1',
        'bash -c ". /usr/share/bash-completion/completions/falcon; COMP_WORDS=(falcon host ma); COMP_CWORD=2; _falcon; echo \\${COMPREPLY[*]}"',
      ).out,
      /^maintain$/m,
    );
    const unit = machines.ssh('h1', `systemd-analyze verify --man=no falcond@${cluster}.service`);
    t.match(unit, { status: 0, out: '', err: '' }, 'systemd finds nothing wrong with the unit');
    const shut = machines.ssh(
      'h1',
      `systemd-analyze security --no-pager --threshold=40 falcond@${cluster}.service`,
    );
    t.match(shut, { status: 0, out: /exposure level .*: [0-3]\.\d OK/ });
  });

  await t.test('one file is changed, and counts on all hosts, or nowhere', async (t) => {
    const file = join(dir, 'falcon.json');
    const before = readFileSync(file, 'utf8');
    const change = (from: string, to: string): void => writeFileSync(file, before.replace(from, to));
    t.match(falcon('reload'), { status: 0, out: /all hosts have this configuration/ });
    change('"cpus": 1', '"cpus": 2');
    t.match(falcon('reload'), { status: 3, err: /vm.cpus.*all members must have the same/ });
    change('"spinUs": 10', '"spinUs": 11');
    t.match(falcon('reload'), { status: 3, err: /poll.*falcon reload --restart/ });
    writeFileSync(
      file,
      before
        .replace('"name": "redis"', '"name": "cache"')
        .replace('"leaseMs": 40', '"leaseMs": 45')
        .replace('"durability": "disk"', '"durability": "memory"'),
    );
    t.match(falcon('reload'), { status: 0, out: /changed: durability, timing.leaseMs, vm.name/ });
    t.same(
      rows().map(({ durability }) => durability),
      ['memory', 'memory', 'memory'],
    );
    writeFileSync(file, readFileSync(file, 'utf8').replace('"durability": "memory"', '"durability": "disk"'));
    t.match(falcon('reload'), { status: 0, out: /changed: durability/ });
    for (const name of first)
      t.match(machines.ssh(name, `grep cache ${there}/falcon.json && grep 45, ${there}/falcon.json`), {
        status: 0,
      });
    await expectServed(t, client);
  });

  await t.test('a host is lost for good, and another machine takes its place', async (t) => {
    await machines.kill('h3');
    const old = join(temporaryDirectory(t), 'old');
    cpSync(dir, old, { recursive: true });
    const living = falcon('member replace', '--node', 'h2', '--host', 'root@spare');
    t.match(living, { status: 5, err: /ALREADY_RUNNING/ });
    const replaced = falcon('member replace', '--node', 'h3', '--host', 'root@spare');
    t.match(replaced, { status: 0, out: /h3 is incarnation 2/ }, replaced.err);
    const back = falcon('up', '--node', 'h3');
    t.match(back, { status: 0, out: /h3 is back: its guest is synced/ }, back.err);
    await machines.boot('h3');
    const stale = /the host that is incarnation 1 of h3 was replaced by incarnation 2/;
    t.ok(
      await waitUntil(() => stale.test(machines.ssh('h3', 'journalctl -u "falcond@*" -o cat').out), {
        timeoutMs: answerMs,
        everyMs: 500,
      }),
      'the old host comes back and is told',
    );
    t.equal(rows().length, 3);
    const found = machines.falcon('reload', old);
    t.match(found, {
      status: 0,
      err: /h3 has moved to another host/,
      out: /all hosts have this configuration/,
    });
    t.match(readFileSync(join(old, 'falcon.json'), 'utf8'), /root@spare/);
    await expectServed(t, client);
  });

  await t.test('the machine is repaired, and gets its replica back', async (t) => {
    const moved = (host: string): { status: number | null; out: string; err: string } =>
      falcon('member replace', '--node', 'h3', '--host', host, '--stop');
    t.match(moved('root@h1'), { status: 5, err: /CLUSTER_EXISTS/ });
    t.equal(rows().length, 3, 'nothing is ended for a host that cannot take it');
    machines.ssh('h3', `systemctl disable --now falcond@${cluster}; rm -r ${there}`);
    t.match(moved('root@h3'), { status: 0, out: /stopped h3[^]*h3 is incarnation 3/ });
    const back = falcon('up', '--node', 'h3');
    t.match(back, { status: 0, out: /h3 is back: its guest is synced/ }, back.err);
    await expectServed(t, client);
  });

  await t.test('a second cluster on the same hosts', async (t) => {
    const other = join(temporaryDirectory(t), 'vm');
    const wanted = ['init', other, ...hosts.slice(0, 4), '--host', 'root@spare', '--bridge', 'br0'];
    t.match(machines.falcon(...wanted), { status: 2, err: /--address .* is missing/ });
    t.match(machines.falcon(...wanted, '--address', `${vm}/24`), {
      status: 8,
      err: new RegExp(`ADDRESS_TAKEN.*52:54:00:.* answers for ${vm} on br0`),
    });
    t.notOk(existsSync(other));
    const made = machines.falcon('init', other, ...hosts.slice(0, 4), '--host', 'root@spare', '--vm', 'none');
    t.match(made, { status: 0 }, made.err);
    t.match(machines.falcon('up', other), { status: 0, out: /serves/ });
    t.match(machines.falcon('down', other), { status: 0, out: /stopped h1, h2, spare/ });
    await expectServed(t, client);
  });

  await t.test('a new release comes to one replica after the other, under load', async (t) => {
    const folder = temporaryDirectory(t);
    const install = (name: string, version: string, formats: object, isStrange = false): void => {
      const release = releaseOf(deb, folder, version, formats);
      copyFileSync(release, join(machines.root(name), 'root/falcon.deb'));
      const command = 'dpkg -i /root/falcon.deb';
      // The host could lose its power a moment later, and start what is installed.
      if (isStrange)
        t.match(machines.ssh(name, command), {
          status: 1,
          err: /VERSION_MISMATCH[^]*the package that is installed stays/,
        });
      t.match(machines.ssh(name, isStrange ? `FALCON_ANY_VERSION=1 ${command}` : command), {
        status: 0,
        out: /falcon restart DIR --outdated/,
      });
    };
    const [protocol, storage] = [formats.protocol.newest, formats.storage.newest];
    const versions = (): string[] => rows().map(({ version }) => version);
    const installed = versions();
    t.match(
      installed,
      Array(3).fill(new RegExp(String.raw`^${ownVersion}\+\d{14}\+qemu\d`)),
      'which build it is',
    );
    // It speaks with nobody who runs now, and so it must not end a replica that does.
    install(
      'h1',
      '0.9.0',
      {
        protocol: { oldest: protocol + 1, newest: protocol + 2 },
        storage: { oldest: storage, newest: storage + 1 },
      },
      true,
    );
    t.match(falcon('restart'), { status: 3, err: /VERSION_MISMATCH.*0.9.0.*Install a release in between/ });
    t.same(versions(), installed);
    // The cluster's protocol has risen beyond the previous release's.
    const earlier = { oldest: formats.protocol.oldest, newest: formats.protocol.oldest };
    install('h1', '0.0.9', { protocol: earlier, storage: { oldest: storage, newest: storage } }, true);
    t.match(falcon('restart'), { status: 3, err: /VERSION_MISMATCH.*0.0.9, which speaks version/ });
    for (const name of ['h1', 'h2', 'h3'])
      install(name, '0.8.0', {
        protocol: { oldest: protocol, newest: protocol + 1 },
        storage: { oldest: storage, newest: storage + 1 },
      });
    const before = await client.say('tally', answerMs);
    const spoken = (): number[] => rows().map((row) => row.spoken);
    t.same(spoken(), [protocol, protocol, protocol]);
    const upgraded = falcon('restart', '--outdated');
    t.match(upgraded, { status: 0 }, upgraded.err);
    t.same(versions(), ['0.8.0', '0.8.0', '0.8.0']);
    t.same(
      spoken(),
      [protocol + 1, protocol + 1, protocol + 1],
      'what is new is written when all can read it',
    );
    const after = await expectServed(t, client);
    t.ok(after.acked > before.acked + 100, `${after.acked - before.acked} writes meanwhile`);
    t.match(falcon('restart', '--outdated'), { status: 0, out: /all replicas run what is installed/ });
  });

  await t.test('a copy of a directory is one more way to the same cluster, and starts nothing', async (t) => {
    machines.ssh('h1', `cp -a ${there} /root/copy`);
    t.match(machines.ssh('h1', 'falcon up /root/copy --no-wait').err, /h1: runs already/);
    t.match(machines.ssh('h1', 'falcon status /root/copy').out, /h1 +(primary|backup)/);
    t.match(
      machines.ssh('h1', '/usr/lib/falcon/cluster/launch /root/copy --only h1').err,
      /CLUSTER_ELSEWHERE/,
    );
    machines.ssh('h1', `scp -qr /root/copy h2:`);
    const launched = machines.ssh('h2', '/usr/lib/falcon/cluster/launch /root/copy --only h1');
    t.match(launched.err, /HOST_WRONG.*10.88.0.1/);
    await expectServed(t, client);
  });

  await t.test('the package is removed, and says what is left', async (t) => {
    const beside = primary()?.node === 'h1' ? 'h2' : 'h1';
    t.match(falcon('down', '--node', beside), { status: 0 });
    const needed = beside === 'h1' ? 'h2' : 'h1';
    t.match(machines.ssh(needed, 'apt-get purge -y falcon 2>&1'), {
      status: 100,
      out: /the VM needs this host, so the package stays/,
    });
    await expectServed(t, client);
    t.match(falcon('down'), { status: 0, out: /stopped / });
    const purged = machines.ssh('h1', 'apt-get purge -y falcon');
    t.match(purged, { status: 0, out: new RegExp(`stay in /var/lib/falcon: .*${cluster}`) });
    const root = machines.root('h1');
    t.same(
      ['usr/lib/falcon', 'usr/bin/falcon', 'run/falcon', 'lib/systemd/system/falcond@.service'].filter(
        (path) => existsSync(join(root, path)),
      ),
      [],
    );
  });
});
