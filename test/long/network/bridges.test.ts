/** VLANs on a Linux bridge and on Open vSwitch, and bridges that do not join the hosts. */
import { execFileSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import { join } from 'node:path';

import t, { type Test } from 'tap';

import { repositoryRoot } from '../../../src/lib/root.js';
import type { ClusterSpec } from '../../../src/operations/create/create.js';
import type { Obstacle } from '../../../src/lib/finding.js';
import { inspectLan } from '../../../src/operations/libvirt/inspect-hosts.js';
import { temporaryDirectory } from '../../support/directory.js';
import { FakeHosts } from '../../support/fake-hosts.js';
import { falcon, runLong } from '../../support/live-cluster.js';
import { whyNoNamespaces } from '../../support/network.js';

const timeout = 600_000;
const skip = whyNoNamespaces() ?? false;
t.setTimeout(3 * timeout);

/** `around`: a command that runs its arguments. */
async function expectVlan(t: Test, kind: string, around: readonly string[], env = {}): Promise<void> {
  const qemu = execFileSync(join(repositoryRoot, 'cluster/qemu/build'), ['--cached'], {
    encoding: 'utf8',
  }).trim();
  const inside = [process.execPath, join(repositoryRoot, 'dist/test/support/bridges-inside.js'), kind, qemu];
  const { status, out, err } = await runLong(around[0]!, [...around.slice(1), ...inside], env, timeout);
  if (status !== 0) throw new Error(err);
  const bridge = { name: 'br0', kind, mtu: 1500 };
  t.same(JSON.parse(out), {
    isolated: { ...bridge, hasUplink: false },
    joined: { ...bridge, hasUplink: true },
    reached: [true, false, false],
    trunk: kind === 'plain' ? null : [10, 20, 30, 31],
    ports: kind === 'plain' ? 'up0\nup0.20\nup1\nup1.20\nup1.30' : 'up0\nup1',
  });
}

// Not every kernel has VLANs, but that of the test bed does.
for (const kind of ['vlan-aware', 'plain'])
  void t.test(`a ${kind} bridge`, { skip, timeout }, (t) =>
    expectVlan(t, kind, [
      join(repositoryRoot, 'cluster/softroce/run'),
      ...['--devices', '1', '--cpus', '1'],
      '--',
      'unshare',
      '--net',
    ]),
  );

void t.test('Open vSwitch', { skip, timeout }, (t) => {
  const place = temporaryDirectory(t);
  const daemons = `{ ovsdb-tool create; ovsdb-server --detach --remote="punix:$OVS_RUNDIR/db.sock"; ovs-vsctl --no-wait init; ovs-vswitchd --detach; } >&2; "$@"`;
  const around = ['unshare', '--net', '--pid', '--kill-child', 'sh', '-ec', daemons, 'sh'];
  return expectVlan(t, 'openvswitch', around, { OVS_RUNDIR: place, OVS_DBDIR: place, OVS_LOGDIR: place });
});

void t.test('a bridge that does not join the hosts is caught', { skip, timeout }, async (t) => {
  const hosts = new FakeHosts(t);
  const directory = join(temporaryDirectory(t), 'c');
  const init = (bridge: string): ReturnType<typeof falcon> =>
    falcon('init', directory, ...hosts.options.slice(0, -1), bridge, '--address', '10.78.0.50/24');
  t.match(await init('br0:20:trunk=30'), { status: 2, err: /br0 is not VLAN-aware; turn/ });
  t.notOk(existsSync(directory));
  t.match(await init('br1'), { status: 0, err: /warning: br1 on h1 has no uplink/ });

  const obstaclesOnLan = async (): Promise<Obstacle[]> => {
    const obstacles: Obstacle[] = [];
    const spec = { bridges: ['br0'], unchecked: false } as unknown as ClusterSpec;
    await inspectLan({ spec, guests: hosts.names, kvm: false }, '10.78.0.100', obstacles);
    return obstacles;
  };
  t.same(await obstaclesOnLan(), []);
  hosts.ip('h3', 'link set eth0 nomaster');
  hosts.ip('h3', 'link add elsewhere up master br0 type veth peer name other');
  hosts.ip('h3', 'link set other up');
  t.match(await obstaclesOnLan(), [{ what: /does not answer on br0 of h3,/ }]);
});
