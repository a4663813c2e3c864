/** Commands prove on every host what their result needs, and otherwise stop before they change anything. */
import { existsSync, readdirSync, readFileSync, rmSync, truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

import { loadConfig } from '../../src/api/directory/cluster.js';
import { temporaryDirectory } from '../support/directory.js';
import { FakeHosts } from '../support/fake-hosts.js';
import { falcon } from '../support/live-cluster.js';
import { whyNoNamespaces } from '../support/network.js';

t.setTimeout(300_000);

void t.test('rehearsals', { skip: whyNoNamespaces() ?? false, timeout: 300_000 }, async (t) => {
  const base = temporaryDirectory(t);
  const hosts = new FakeHosts(t);
  const where = (...addresses: string[]) => addresses.flatMap((one, i) => ['--host', `h${i + 1}=${one}`]);

  await t.test('import', async (t) => {
    const [image, directory] = [join(base, 'disk.raw'), join(base, 'shop')];
    writeFileSync(image, '');
    truncateSync(image, 2 ** 20);
    const words = ['import', directory, image, '--format', 'raw', '--firmware', 'bios', '--memory', '64M'];
    words.push('--address', '10.78.0.50/24', '--bridge', 'br0', '--accelerator', 'tcg');
    hosts.ip('h3', 'link set br0 mtu 1400');
    const refused = await falcon(...words, ...where('10.78.0.1', '10.78.0.22', '10.78.0.3'));
    t.match(refused, {
      status: 8,
      err: /REHEARSAL_FAILED: .*on h3: br0 takes 1400.*h2 has no address 10.78.0.22/,
    });
    t.notMatch(refused.err, /firewalls/);
    hosts.ip('h3', 'link set br0 mtu 1500');
    t.match(await falcon(...words, ...where('10.78.0.1', '10.78.0.2', '10.78.0.3'), '--check'), {
      status: 0,
      out: /can be imported/,
    });
    // A veth stands in for the VLAN device, which not every kernel has.
    hosts.ip('h3', 'link add eth0.20 type veth peer name other');
    hosts.ip('h3', 'address add 10.20.0.3/24 dev eth0.20');
    const tagged = words.map((word) => (word === 'br0' ? 'br0:20' : word));
    t.match(await falcon(...tagged, ...where('10.78.0.1', '10.78.0.2', '10.78.0.3'), '--unchecked'), {
      status: 8,
      err: /on h3: eth0.20 has an address of this host/,
    });
    t.notMatch(hosts.ip('h1', 'link show'), /br0v20|eth0\.20/, 'a trial makes no bridge for the VLAN');
    t.notOk(existsSync(directory));
    for (const name of hosts.names) t.same([readdirSync(hosts.clustersOf(name)), hosts.taps(name)], [[], []]);
    t.match(await falcon(...words, ...where('10.78.0.1', '10.78.0.2')), { status: 3, err: /--witness/ });
  });

  const directory = join(base, 'c');
  await t.test("a witness on a server's host is refused, under another name and address", async (t) => {
    hosts.alias('h2', 'quorum');
    const members = [...where('10.78.0.1', '10.78.0.2'), '--witness', 'quorum=10.78.0.22'];
    t.match(await falcon('init', directory, ...members, '--vm', 'none'), {
      status: 2,
      err: /h2 and quorum are on the same host/,
    });
    t.notOk(existsSync(directory));
  });
  t.match(await falcon('init', directory, ...where('10.78.0.1'), '--vm', 'none'), { status: 0 });
  const before = loadConfig(directory);
  const reload = (notify: string, ...more: string[]) => {
    const guard = { ...before.guard, notify: [notify] };
    writeFileSync(join(directory, 'falcon.json'), JSON.stringify({ ...before, guard }));
    return falcon('reload', directory, '--restart', ...more);
  };
  const script = join(base, 'page');
  writeFileSync(script, '#!/bin/sh\n', { mode: 0o755 });
  t.match(await reload(script), { status: 0 });
  t.match(await falcon('up', directory), { status: 0 });
  const stored = () => readFileSync(join(hosts.clustersOf('h1'), before.cluster, 'falcon.json'), 'utf8');
  const first = stored();

  await t.test('member add', async (t) => {
    t.match(await falcon('member', 'add', directory, 'h2=10.78.0.22'), {
      status: 8,
      err: /CHANGE_REFUSED: .*h2 has no address 10.78.0.22/,
    });
    hosts.ip('h2', 'address add 10.79.0.2/24 dev br1');
    t.match(await falcon('member', 'add', directory, 'h2=10.79.0.2'), {
      err: /h1 has no route to 10.79.0.2/,
    });
    t.match(await falcon('member', 'add', directory, 'h2=10.78.0.2', '--check'), {
      status: 0,
      out: /h2 can be added/,
    });
    t.equal(stored(), first);
  });

  await t.test('reload', async (t) => {
    t.match(await reload('/nowhere/page'), { status: 8, err: /on h1: there is no \/nowhere\/page/ });
    t.match(await reload('/bin/true', '--check'), { status: 0, out: /guard.notify, and restart h1/ });
    t.equal(stored(), first);
    rmSync(script);
    t.match(
      await reload(script, '--new-secret', '--check'),
      { status: 0 },
      'a harmless fault blocks nothing',
    );
  });

  await t.test(
    'new VMs take no name or port that their hosts know, or that another command has',
    async (t) => {
      process.env['FALCON_REGISTRY'] = join(base, 'another-operator');
      const places = [1, 2].map(() => join(temporaryDirectory(t), 'c'));
      const made = await Promise.all(
        places.map((one) => falcon('init', one, ...where('10.78.0.1'), '--vm', 'none')),
      );
      t.strictSame(made.map(({ status, out }) => `${status} ${out.split(':')[0]}`).sort(), [
        '0 c-2',
        '0 c-3',
      ]);
      t.strictSame(places.map((one) => loadConfig(one).nodes[0]!.port).sort(), [7401, 7402]);
    },
  );

  t.match(await falcon('down', directory), { status: 0 });
});
