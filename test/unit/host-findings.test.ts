/** What a host lacks for a replica. */
import { join } from 'node:path';

import t from 'tap';

import { hostFacts, type HostFacts } from '../../src/adapters/host-facts.js';
import { zonesIn } from '../../src/adapters/host/confinement.js';
import { parseConfig } from '../../src/api/config/config.js';
import { compareHosts, findingsOf } from '../../src/operations/check/host-findings.js';
import type { Finding } from '../../src/lib/finding.js';
import { temporaryDirectory } from '../support/directory.js';

const gibibyte = 2 ** 30;
const good: HostFacts = {
  ...{ kernel: '6.1.0', node: '20.1.0', root: true, kvm: true, tun: true, realtime: true },
  ...{ memlockBytes: null, shmFreeBytes: 8 * gibibyte, diskFreeBytes: 100 * gibibyte, diskUsedBytes: 0 },
  ...{ forcesMs: [0.1, 0.2], clockSource: 'tsc', clockSynchronised: true, clockDriftPpm: -12 },
  ...{ bridgeFiltered: false, forwarding: null, bridgeDrops: false, rdmaPorts: [] },
  ...{ bridges: { br0: 1500 }, version: '1.0.0', timeMs: 0 },
  ...{ nodeNeeded: 20, dropsInvalid: false, picksUpConnections: true, stpDelays: {}, addresses: {} },
  ...{ qemu: null, numa: { nodes: 1, balancing: false }, unconfined: null, systemSwtpm: false },
  confinement: { selinuxEnforces: false, apparmorProfiles: [] },
};
const config = (fabric: string, vm: object = {}): ReturnType<typeof parseConfig> =>
  parseConfig({
    ...{ version: 1, cluster: 'demo-0a1b2c3d', fabric },
    nodes: [{ name: 'h1', address: '10.0.0.1' }],
    vm: { kind: 'qemu', memoryMiB: 2048, ...vm },
  });

t.test('what is missing, and how much that matters', (t) => {
  const troubles = (changes: Partial<HostFacts>, fabric = 'tcp'): string[] =>
    findingsOf({ ...good, ...changes }, config(fabric))
      .filter(({ state }) => state !== 'good')
      .map(({ what, state, remedy }) => (remedy === '' ? 'no remedy' : `${state} ${what}`));
  t.same(troubles({}), []);
  t.same(troubles({ node: '18.19.0' }), ['bad Node']);
  t.same(troubles({ node: '24.16.0', nodeNeeded: 26 }), ['bad Node']);
  t.same(troubles({ node: '26.0.0', nodeNeeded: 26 }), []);
  t.same(troubles({ timeMs: Date.parse('2026-04-29') }), []);
  t.same(troubles({ timeMs: Date.parse('2026-05-02') }), ['warning Node'], 'past its end of life');
  const confinement = { selinuxEnforces: false, apparmorProfiles: [] };
  const confined = (changes: object): string[] => troubles({ confinement: { ...confinement, ...changes } });
  t.same(confined({}), []);
  t.same(confined({ selinuxEnforces: true, selinux: { daemon: null, launcher: null } }), ['warning SELinux']);
  t.same(confined({ apparmorProfiles: ['swtpm'] }), [], 'the VM has no TPM');
  t.same(confined({ apparmorProfiles: ['/usr/bin/falcon'] }), ['warning AppArmor']);
  t.same(troubles({ unconfined: null }), []);
  t.same(troubles({ unconfined: { cause: 'kernel', detail: 'no Landlock' } }), ['warning confinement']);
  t.same(troubles({ kvm: false, realtime: false }), ['warning KVM', 'warning realtime']);
  t.same(troubles({ shmFreeBytes: 3 * gibibyte }), ['warning /dev/shm']);
  t.same(troubles({ shmFreeBytes: gibibyte }), ['warning /dev/shm']);
  t.same(troubles({ diskFreeBytes: gibibyte }), ['bad disk']);
  t.same(troubles({ forcesMs: [20, 30] }), ['warning forcing to disk']);
  t.same(troubles({ clockSource: 'hpet' }), ['warning clock']);
  t.same(troubles({ clockDriftPpm: 700 }), ['warning clock']);
  t.same(troubles({ kernel: '5.10.0-28-amd64' }), ['warning kernel']);
  t.same(troubles({ kernel: '6.12.5' }), []);
  t.same(troubles({ qemu: { installed: '7.2-1', newer: null } }), []);
  t.same(troubles({ qemu: { installed: '7.2-1', newer: '7.2-2' } }), ['warning QEMU']);
  t.same(troubles({ numa: { nodes: 1, balancing: true } }), []);
  t.same(troubles({ numa: { nodes: 2, balancing: false } }), []);
  t.same(troubles({ numa: { nodes: 2, balancing: true } }), ['warning NUMA']);
  t.same(troubles({ bridgeFiltered: true, forwarding: 'dropped' }), ['bad bridge firewall']);
  t.same(troubles({ bridgeFiltered: true, forwarding: 'accepted' }), []);
  t.same(troubles({ bridgeFiltered: true, forwarding: null }), ['warning bridge firewall']);
  t.same(troubles({ bridgeDrops: true }), ['bad bridge firewall']);
  t.same(troubles({}, 'verbs'), ['bad RDMA']);
  const port = { device: 'mlx5_0', port: 1, gids: ['RoCE v2'] };
  t.same(
    troubles({ rdmaPorts: [{ ...port, gids: [] }] }, 'verbs'),
    ['bad RDMA'],
    'a port without an address',
  );
  const one = { rdmaPorts: [port], root: false, memlockBytes: 65_536 };
  t.same(troubles(one, 'verbs'), ['bad rights', 'bad locked memory']);
  t.end();
});

t.test('firewalld counts only in the zone that replication arrives in', (t) => {
  const listed =
    'libvirt\n  interfaces: virbr0\ninternal\n  interfaces: eno2 eno3\ntrusted\n  sources: 10.0.5.0/24 ipset:x';
  const addresses = {
    lo: ['127.0.0.1'],
    virbr0: ['192.168.122.1'],
    br0: ['10.0.0.1'],
    eno3: ['10.0.1.1', '10.0.5.1'],
  };
  const found = (open: readonly string[], address: string | null): Finding | undefined => {
    const firewalldZones = zonesIn(listed, 'public').map((zone) => ({
      ...zone,
      ports: open.includes(zone.name) ? ['1-65535'] : [],
    }));
    const confinement = {
      selinuxEnforces: false,
      apparmorProfiles: [],
      firewalldZones,
    };
    const node = address === null ? null : { ...config('tcp').nodes[0]!, address };
    return findingsOf({ ...good, addresses, confinement }, null, node).find(
      ({ what }) => what === 'firewalld',
    );
  };
  t.match(found(['libvirt'], null), {
    state: 'warning',
    found: /zone public of br0/,
    remedy: /--zone=public /,
  });
  t.match(found(['public', 'internal', 'trusted'], null), { state: 'good' });
  t.match(found(['public'], '10.0.0.1'), { state: 'good' }, 'the default zone');
  t.match(found(['public'], '10.0.1.1'), { state: 'warning', remedy: /--zone=internal / });
  t.match(found(['trusted'], '10.0.5.1'), { state: 'good' }, 'a zone of sources');
  t.end();
});

t.test("SELinux: the daemon's domain is reported", (t) => {
  const found = (daemon: string | null, launcher: string, selinuxEnforces = true): Finding | undefined => {
    const confinement = {
      selinuxEnforces,
      selinux: { daemon, launcher },
      apparmorProfiles: [],
    };
    return findingsOf({ ...good, confinement }, null).find(({ what }) => what === 'SELinux');
  };
  t.match(found('unconfined_service_t', 'bin_t'), { state: 'good', found: /runs in unconfined_service_t/ });
  t.match(found('init_t', 'bin_t'), { state: 'warning', found: /runs in init_t/, remedy: /falcon restart/ });
  t.match(found(null, 'lib_t'), { state: 'warning', remedy: /^restorecon/ });
  t.match(found('init_t', 'bin_t', false), {
    state: 'good',
    found: 'permissive, and falcond runs in init_t',
  });
  t.end();
});

t.test('STP on the bridge of the VM, and a firewall that drops invalid packets', (t) => {
  const found = (facts: Partial<HostFacts>): string[] =>
    findingsOf({ ...good, ...facts }, null, { ...config('tcp').nodes[0]!, bridges: ['br0:20'] })
      .filter(({ what }) => what === 'spanning tree' || what === 'conntrack')
      .map(({ state, what }) => `${state} ${what}`);
  t.same(found({ stpDelays: { br1: 30 }, picksUpConnections: false }), []);
  t.same(found({ stpDelays: { br0: 30 } }), ['warning spanning tree']);
  t.same(found({ dropsInvalid: true, picksUpConnections: true }), ['good conntrack']);
  t.same(found({ dropsInvalid: true, picksUpConnections: false }), ['warning conntrack']);
  t.end();
});

t.test('the remedy for slow fsyncs keeps durability', (t) => {
  const findings = findingsOf({ ...good, forcesMs: [20, 30] }, config('tcp'));
  const remedy = findings.find(({ what }) => what === 'forcing to disk')?.remedy;
  t.match(remedy, /faster disk/);
  t.notMatch(remedy, /durability|memory/);
  t.end();
});

t.test('what the VM needs of this host in particular', (t) => {
  const stateOf = (
    what: string,
    facts: Partial<HostFacts>,
    vm: object,
    node: object = {},
  ): string | undefined => {
    const own = config('verbs', vm);
    return findingsOf({ ...good, ...facts }, own, { ...own.nodes[0]!, ...node }).find(
      (one) => one.what === what,
    )?.state;
  };
  const witness = { vm: false };
  t.equal(stateOf('KVM', { kvm: false }, { accelerator: 'kvm' }, witness), 'good');
  t.equal(stateOf('/dev/shm', { shmFreeBytes: 0 }, {}, witness), 'good');
  t.equal(stateOf('disk', {}, { disks: [{ name: 'a', sizeMiB: 2 ** 20 }] }, witness), 'good');
  t.equal(stateOf('KVM', { kvm: false }, { accelerator: 'kvm' }), 'bad');
  const disks = [{ name: 'disk0', sizeMiB: 40 * 1024 }];
  const vm = { firmware: 'bios', disks };
  t.equal(stateOf('disk', {}, vm), 'good');
  t.equal(stateOf('disk', { diskFreeBytes: 20 * gibibyte }, vm), 'warning', 'they can grow');
  t.equal(
    stateOf('disk', { diskFreeBytes: 20 * gibibyte, diskUsedBytes: 30 * gibibyte }, vm),
    'good',
    'they have grown',
  );
  t.equal(
    stateOf('disk', { diskFreeBytes: 20 * gibibyte }, vm, { disks: ['/dev/sdb'] }),
    'good',
    'they are elsewhere',
  );
  const rdmaPorts = [{ device: 'mlx5_0', port: 1, gids: ['RoCE v2'] }];
  const meant = (device: string): object => ({ rdma: { device, port: 1, gidIndex: null } });
  t.equal(stateOf('RDMA', { rdmaPorts }, {}, meant('mlx5_0')), 'good');
  t.equal(stateOf('RDMA', { rdmaPorts }, {}, meant('mlx5_1')), 'bad');
  t.end();
});

t.test('the bridge to the VM, and what hosts must have alike', (t) => {
  const own = config('tcp');
  const networkOf = (bridges: string[], found: HostFacts['bridges']): string | undefined =>
    findingsOf({ ...good, bridges: found }, own, { ...own.nodes[0]!, bridges }).find(
      ({ what }) => what === "VM's network",
    )?.state;
  t.equal(networkOf(['br0'], { br0: 1500 }), 'good');
  t.equal(networkOf(['br0'], { br1: 1500 }), 'bad', 'missing');
  t.equal(networkOf(['br0'], { br0: 1400 }), 'bad', 'smaller than what the VM sends');
  t.equal(networkOf([], {}), 'good', 'taps that are there already');
  const states = (other: Partial<HostFacts>): string[] =>
    compareHosts({ h1: good, h2: { ...good, ...other } }, 0, 100).map(({ state }) => state);
  t.same(states({}), ['good', 'good']);
  t.same(states({ version: '1.1.0' }), ['warning', 'good']);
  t.same(states({ timeMs: 1050 }), ['good', 'good'], 'as long as the question may have taken');
  t.same(states({ timeMs: -5000 }), ['good', 'warning']);
  t.end();
});

t.test('this host', (t) => {
  const facts = hostFacts(join(temporaryDirectory(t), 'not/yet'));
  t.ok(facts.forcesMs.length > 0 && facts.forcesMs.every((ms) => ms >= 0));
  t.match(facts.kernel, /^\d+\./);
  t.ok(facts.shmFreeBytes > 0 && facts.diskFreeBytes > 0);
  t.equal(findingsOf({ ...facts, qemu: null, stpDelays: {}, dropsInvalid: false }, null).length, 15);
  t.end();
});
