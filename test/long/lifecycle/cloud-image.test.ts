/**
 * Debian's own GRUB and cloud-init bring up a VM that `falcon create` has made. An SSH session to it outlives the primary,
 * and its clone has a network and a login.
 * TAP_GREP=/trixie.*uefi/ runs one combination.
 */
import { execFileSync, spawn } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import t, { type Test } from 'tap';

import { type Argv, execute, Session } from '../../chaos/programs.js';
import { clientNamespace } from '../../../src/api/directory/cluster.js';
import { verdictOf } from '../../../src/api/admin/protection.js';
import { repositoryRoot } from '../../../src/lib/root.js';
import { waitUntil } from '../../../src/lib/time.js';
import { temporaryDirectory } from '../../support/directory.js';
import { shell } from '../../support/disk-images.js';
import { falcon, LiveCluster, runLong } from '../../support/live-cluster.js';
import { whyNoNamespaces } from '../../support/network.js';
import { key, loading, logins } from '../../support/user-data.js';

const cannot = whyNoNamespaces();
const stepMs = 900_000;
t.setTimeout(8 * stepMs);

const combinations = [
  { release: 'bookworm', firmware: 'bios', dhcp: true },
  { release: 'bookworm', firmware: 'uefi', dhcp: false },
  { release: 'trixie', firmware: 'bios', dhcp: false },
  { release: 'trixie', firmware: 'uefi', dhcp: true },
] as const;

// An emulated CPU takes long to generate an RSA host key.
const userData = `#cloud-config
ssh_genkeytypes: [ed25519]
write_files:
  - { path: /etc/greeting, content: "hello\\n" }
`;

/** In the clients' namespace. Its pool holds the VM's address alone. */
function serveDhcp(t: Test, cluster: LiveCluster, folder: string): void {
  const { vm, cluster: name } = cluster.place.config;
  const [settings, leases] = [join(folder, 'udhcpd.conf'), join(folder, 'leases')];
  writeFileSync(leases, '');
  const lines = ['interface cl0', `start ${vm.address}`, `end ${vm.address}`, `lease_file ${leases}`];
  writeFileSync(
    settings,
    `${[...lines, `pidfile ${folder}/pid`, 'option subnet 255.255.255.0'].join('\n')}\n`,
  );
  const args = ['netns', 'exec', clientNamespace(name), 'busybox', 'udhcpd', '-f', settings];
  const server = spawn('ip', args, { stdio: 'ignore' });
  t.teardown(() => void server.kill());
}

function ssh({ place: { config } }: LiveCluster, folder: string, command: string): Argv {
  const options = [
    'BatchMode=yes',
    'ConnectTimeout=30',
    'StrictHostKeyChecking=accept-new',
    'IdentitiesOnly=yes',
  ];
  return [
    'ip',
    ...['netns', 'exec', clientNamespace(config.cluster), 'ssh', '-F', 'none', '-i', join(folder, 'id')],
    ...[...options, `UserKnownHostsFile=${folder}/known`].flatMap((option) => ['-o', option]),
    ...[`debian@${config.vm.address}`, command],
  ];
}

async function buildImage(release: string): Promise<string> {
  const built = await runLong(join(repositoryRoot, 'cluster/image/cloud'), [release], {}, stepMs);
  if (built.status !== 0) throw new Error(built.err.slice(-2000));
  return built.out.trim();
}

async function untilLogin(cluster: LiveCluster, folder: string): Promise<void> {
  const logsIn = async (): Promise<boolean> =>
    (await execute(ssh(cluster, folder, 'true'), 90_000)).status === 0;
  if (await waitUntil(logsIn, { timeoutMs: stepMs, everyMs: 3000 })) return;
  const console = readFileSync(
    join(cluster.directory, (await cluster.primary()).node, 'console.log'),
    'latin1',
  );
  throw new Error(`no login; the console ends with: ${console.slice(-3000)}`);
}

function inGuest(cluster: LiveCluster, folder: string, command: string, input = ''): string {
  const [program, ...args] = ssh(cluster, folder, command);
  return execFileSync(program, args, { input, encoding: 'utf8', timeout: stepMs }).trim();
}

/** The unit test holds `falcon create` to the same tables. */
function compareWithCloudInit(t: Test, cluster: LiveCluster, folder: string): void {
  const oracle = readFileSync(join(repositoryRoot, 'test/support/cloud-init-oracle.py'), 'utf8');
  const encoded = Object.entries({ ...loading, ...logins }).map(
    ([name, [data]]) => [name, Buffer.from(data).toString('base64')] as const,
  );
  inGuest(cluster, folder, 'cat >oracle.py', oracle);
  const question = JSON.stringify({ key, cases: Object.fromEntries(encoded) });
  const answers = JSON.parse(inGuest(cluster, folder, 'python3 oracle.py', question)) as Record<
    string,
    Record<'loads' | 'logsIn', boolean>
  >;
  for (const [name, [, refusal]] of Object.entries(loading))
    t.equal(answers[name]?.loads, refusal === null, name);
  for (const [name, [, refusal]] of Object.entries(logins))
    t.equal(answers[name]?.logsIn, refusal === null, name);
}

t.test(
  'user data with users of its own, and a clone',
  cannot === null ? { timeout: 3 * stepMs } : { skip: cannot },
  async (t) => {
    const folder = temporaryDirectory(t);
    shell(folder, "ssh-keygen -q -t ed25519 -N '' -f id");
    const more = 'users: [{name: admin}, default]\nbootcmd:\n  - "echo on two\n  lines >/etc/lines"\n';
    writeFileSync(join(folder, 'user-data'), `${userData}${more}`);
    const placing = ['--nodes', '1', '--accelerator', 'tcg'];
    const original = await LiveCluster.initBy(
      (_init, ...args) => falcon('create', ...args),
      t,
      ...[
        await buildImage('bookworm'),
        ...placing,
        '--memory',
        '512M',
        '--hostname',
        'shop',
        '--gateway',
        '10.77.1.100',
      ],
      ...['--ssh-key', join(folder, 'id.pub'), '--user-data', join(folder, 'user-data')],
    );
    t.match(await original.up(), { status: 0 });
    await untilLogin(original, folder);
    t.equal(inGuest(original, folder, 'echo $(id -un admin) $(cat /etc/lines)'), 'admin on two lines');
    compareWithCloudInit(t, original, folder);
    const hostKey = 'cat /etc/ssh/ssh_host_ed25519_key.pub';
    const originalKey = inGuest(
      original,
      folder,
      `cloud-init status --wait >/dev/null; echo kept >note; sync; ${hostKey}`,
    );
    const backup = join(folder, 'backup');
    t.match(await falcon('backup', original.directory, '--repository', backup), { status: 0 });
    original.clear();

    const clone = await LiveCluster.initBy(
      (_init, ...args) => falcon('restore', ...args),
      t,
      ...[backup, '--clone', '--address', '10.77.1.51/24', ...placing],
    );
    t.match(await clone.up(), { status: 0 });
    await untilLogin(clone, folder);
    t.equal(
      inGuest(clone, folder, 'echo $(hostname) $(cat note) $(hostname -I | cut -d" " -f1)'),
      'c kept 10.77.1.51',
    );
    t.match(inGuest(clone, folder, 'ip route'), 'default via 10.77.1.100');
    t.not(inGuest(clone, folder, hostKey), originalKey);
  },
);

for (const { release, firmware, dhcp } of combinations) {
  const name = `${release} by ${firmware}, with ${dhcp ? 'DHCP' : 'a static address'}`;
  t.test(name, cannot === null ? { timeout: 3 * stepMs } : { skip: cannot }, async (t) => {
    const image = await buildImage(release);
    const folder = temporaryDirectory(t);
    shell(folder, "ssh-keygen -q -t ed25519 -N '' -f id");
    writeFileSync(join(folder, 'user-data'), userData);
    const cluster = await LiveCluster.initBy(
      (_init, ...args) => falcon('create', ...args),
      t,
      ...[image, '--firmware', firmware, '--memory', '512M', '--disk', '1.25G', '--hostname', 'shop'],
      ...['--ssh-key', join(folder, 'id.pub'), '--user-data', join(folder, 'user-data')],
      ...(dhcp ? ['--dhcp'] : ['--gateway', '10.77.1.100']),
    );
    const up = await cluster.up();
    t.match(up, { status: 0, out: /is running/ }, up.err);
    t.notMatch(up.out, /clients reach/, 'nobody has connected yet');
    if (dhcp) serveDhcp(t, cluster, folder);

    await untilLogin(cluster, folder);
    const session = new Session(ssh(cluster, folder, 'exec sh'));
    t.teardown(() => session.close());
    t.equal(
      await session.request('. /etc/os-release; echo $VERSION_CODENAME $(hostname)'),
      `${release} shop`,
    );
    t.equal(await session.request('test -d /sys/firmware/efi && echo uefi || echo bios'), firmware);
    t.equal(await session.request('cat /etc/greeting'), 'hello');
    t.match(
      await session.request('ip -o route | xargs'),
      dhcp ? /src 10.77.1.10/ : /default via 10.77.1.100/,
    );
    t.ok(Number(await session.request('df -m --output=size / | tail -n 1')) > 1100, 'the root has grown');
    const bootId = await session.request('kept=42; echo before >note; cat /proc/sys/kernel/random/boot_id');

    const isProtected = async (): Promise<boolean> => verdictOf(await cluster.primary()).tolerated > 0;
    t.ok(await waitUntil(isProtected, { timeoutMs: stepMs, everyMs: 1000 }), 'a backup is in sync');
    const first = await cluster.primary();
    cluster.signalHost(first, 'SIGKILL');
    const after = 'echo $kept $(cat note /proc/sys/kernel/random/boot_id)';
    t.equal(await session.request(after), `42 before ${bootId}`, 'the same shell responds');
    t.not((await cluster.primary(first.view)).node, first.node);
  });
}
