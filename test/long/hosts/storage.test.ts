/** `--storage` on other hosts, also for a key that is restricted. */
import { existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

import { loadConfig } from '../../../src/api/directory/cluster.js';
import { temporaryDirectory } from '../../support/directory.js';
import { biosDisk } from '../../support/disk-images.js';
import { FakeHosts } from '../../support/fake-hosts.js';
import { falcon } from '../../support/live-cluster.js';
import { whyNoNamespaces } from '../../support/network.js';

const timeout = 600_000;
const skip = whyNoNamespaces() ?? false;
t.setTimeout(2 * timeout);

const content = biosDisk(2 << 20);

function importTo(place: string, hosts: FakeHosts, storage: string): ReturnType<typeof falcon> {
  writeFileSync(join(place, 'raw'), content);
  const options = ['--accelerator', 'tcg', '--address', '10.78.0.50/24', '--storage', storage];
  return falcon('import', join(place, 'c'), join(place, 'raw'), ...hosts.options, ...options);
}

void t.test(
  'the disks arrive on the storage, and destroy removes only them',
  { skip, timeout },
  async (t) => {
    const [hosts, place] = [new FakeHosts(t), temporaryDirectory(t)];
    const tankOf = (name: string): string => join(hosts.clustersOf(name), '../tank');
    for (const name of ['h1', 'h2']) mkdirSync(tankOf(name));
    t.match(await importTo(place, hosts, '/var/lib/tank'), {
      status: 2,
      err: /h3: .*no directory \/var\/lib\/tank/,
    });
    t.notOk(existsSync(join(place, 'c')));

    mkdirSync(tankOf('h3'));
    writeFileSync(join(tankOf('h1'), 'other'), '');
    t.match(await importTo(place, hosts, '/var/lib/tank'), { status: 0 });
    const files = (folder: string): string[] => readdirSync(folder, { recursive: true, encoding: 'utf8' });
    const disk = files(tankOf('h1')).find((path) => path.endsWith('disk0.raw'))!;
    t.match(disk, loadConfig(join(place, 'c')).cluster);
    t.ok(readFileSync(join(tankOf('h1'), disk)).equals(content));
    t.notMatch(files(hosts.clustersOf('h1')).join(), 'disk0.raw');

    t.match(await falcon('destroy', join(place, 'c'), '--yes'), { status: 0 });
    t.same(hosts.names.map(tankOf).map(files), [['other'], [], []]);
  },
);

void t.test('a restricted key reaches only the allowed paths', { skip, timeout }, async (t) => {
  const [hosts, place] = [new FakeHosts(t, { restricted: true }), temporaryDirectory(t)];
  process.env['FALCON_ALLOWED_PATHS'] = join(place, 'allowed-paths');
  writeFileSync(join(place, 'allowed-paths'), '');
  for (const name of hosts.names) mkdirSync(join(hosts.clustersOf(name), '../tank'));
  t.match(
    (await importTo(place, hosts, '/var/lib/tank')).err,
    /HOST_RESTRICTED: .*\/var\/lib\/tank is not in/,
  );
  t.same(readdirSync(join(hosts.clustersOf('h1'), '../tank')), []);
  writeFileSync(join(place, 'allowed-paths'), '/var/lib/tank\n');
  t.match(await importTo(place, hosts, '/var/lib/tank'), { status: 0 });
});
