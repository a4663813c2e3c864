/** Hosts whose key has `falcon-host restricted` as its forced command. */
import { execFileSync, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { chmodSync, mkdirSync, readdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import t from 'tap';

import { loadConfig } from '../../../src/api/directory/cluster.js';
import { Channel } from '../../../src/hosts/channel.js';
import { HostSession } from '../../../src/hosts/session.js';
import { startSsh } from '../../../src/hosts/ssh.js';
import { temporaryDirectory } from '../../support/directory.js';
import { FakeHosts } from '../../support/fake-hosts.js';
import { falcon } from '../../support/live-cluster.js';
import { whyNoNamespaces } from '../../support/network.js';

const patienceMs = 60_000;
t.setTimeout(300_000);

void t.test('a restricted key', { skip: whyNoNamespaces() ?? false }, async (t) => {
  const base = temporaryDirectory(t);
  const [directory, allowed] = [join(base, 'vm'), join(base, 'allowed-paths')];
  process.env['FALCON_ALLOWED_PATHS'] = allowed;
  const hosts = new FakeHosts(t, { restricted: true });
  const vm = ['--accelerator', 'tcg', '--address', '10.78.0.50/24', '--unchecked'];
  const init = () => falcon('init', directory, ...hosts.options, ...vm);

  t.match((await init()).err, /allowed-paths is missing/);
  writeFileSync(allowed, '# Alerts\n/usr/local/bin/page\n');
  t.match(await init(), { status: 0 }, 'delivers a VM');
  const config = loadConfig(directory);
  const { cluster } = config;
  t.same(readdirSync(hosts.clustersOf('h2')), [cluster]);

  t.match(await new Channel('h1', startSsh('h1', ['touch', join(base, 'x')])).ended, {
    code: 'HOST_RESTRICTED',
  });
  const session = new HostSession('h1');
  t.teardown(() => session.close());
  const notifying = (notify: string[]) => ({ ...config, guard: { ...config.guard, notify } });
  const configure = (next: object) =>
    session.request('configure', { cluster, node: 'h1', config: next }, patienceMs);
  const restricted = { code: 'HOST_RESTRICTED' };
  await t.rejects(configure(notifying(['/bin/sh', '-c', 'true'])), restricted);
  await t.rejects(session.request('cpu-offer', { qemu: '/bin/true' }, patienceMs), restricted);
  await configure(notifying(['/usr/local/bin/page']));
  t.match(readFileSync(join(hosts.clustersOf('h1'), cluster, 'falcon.json'), 'utf8'), /bin\/page/);

  const sent = join(base, 'sent');
  const other = { ...config, cluster: 'other-00000000' };
  const write = (one: object) =>
    writeFileSync(join(sent, 'falcon.json'), JSON.stringify(one), { mode: 0o600 });
  const archives: Record<string, () => void> = {
    'a link': () => symlinkSync(allowed, join(sent, 'h1/disk0.raw')),
    'a setuid file': () => chmodSync(join(sent, 'falcon.json'), 0o4700),
    'a second configuration': () => writeFileSync(join(sent, 'falcon.json.last-good'), '{}'),
    'a program': () => write({ ...notifying(['/bin/true']), cluster: other.cluster }),
    "another cluster's name": () => write(config),
  };
  for (const [what, add] of Object.entries(archives)) {
    rmSync(sent, { recursive: true, force: true });
    mkdirSync(join(sent, 'h1'), { recursive: true, mode: 0o700 });
    write(other);
    add();
    const input = execFileSync('tar', ['--create', '--directory', sent, ...readdirSync(sent)]);
    const command = ['h1', 'falcon-host receive other-00000000'];
    const received = spawnSync(process.env['FALCON_SSH']!, command, { input, encoding: 'utf8' });
    t.match(received, { status: 8, stderr: /HOST_RESTRICTED/ }, `refuses an archive with ${what}`);
    t.same(readdirSync(hosts.clustersOf('h1')), [cluster], 'and keeps nothing of it');
  }

  const receiver = startSsh('h1', ['falcon-host', 'receive', other.cluster]);
  receiver.stdout.resume();
  const ended = once(receiver, 'close');
  while (readdirSync(hosts.clustersOf('h1')).length === 1) await sleep(20);
  await t.rejects(
    session.request('accept', { cluster: other.cluster }, patienceMs),
    'not before it is checked',
  );
  receiver.stdin.end();
  await ended;
  t.same(readdirSync(hosts.clustersOf('h1')), [cluster]);
});
