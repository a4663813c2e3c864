/** What it takes to change each setting. */
import { isDeepStrictEqual } from 'node:util';

import t from 'tap';

import { changesOf } from '../../src/api/config/config-changes.js';
import { type ClusterConfig, parseConfig } from '../../src/api/config/config.js';
import { termsOf } from '../../src/daemon/setup/terms.js';

const base = {
  version: 1,
  cluster: 'demo-0a1b2c3d',
  fabric: 'tcp',
  nodes: [1, 2, 3].map((host) => ({ name: `h${host}`, address: `10.0.0.${host}` })),
  vm: { kind: 'qemu', disks: [{ name: 'disk0', sizeMiB: 512 }] },
};

const withSection = (section: 'vm' | 'log' | 'timing' | 'output', changes: object): ClusterConfig =>
  parseConfig({ ...base, [section]: { ...(section === 'vm' ? base.vm : {}), ...changes } });

const config = parseConfig(base);
const nodeWith = (changes: object): ClusterConfig =>
  parseConfig({ ...base, nodes: base.nodes.with(1, { ...base.nodes[1]!, ...changes }) });

t.test('each change is named by its path, with what it needs', (t) => {
  const cases: readonly (readonly [after: ClusterConfig, expected: string])[] = [
    [config, ''],
    [withSection('vm', { port: 5432 }), 'now vm.port'],
    [nodeWith({ ssh: 'root@h2' }), 'now nodes[1].ssh'],
    [nodeWith({ bridges: ['br0'] }), 'restart nodes[1].bridges'],
    [withSection('log', { retainBytes: 2 ** 31 }), 'restart log.retainBytes'],
    [parseConfig({ ...base, poll: { spinUs: 20 } }), 'restart poll'],
    [withSection('timing', { leaseMs: 45 }), 'log timing.leaseMs'],
    [parseConfig({ ...base, durability: 'memory' }), 'log durability'],
    [withSection('output', { release: 'compared' }), 'together output.release'],
    [withSection('vm', { memoryMiB: 512 }), 'together vm.memoryMiB'],
    [nodeWith({ address: '10.0.0.9' }), 'restart nodes[1].address'],
    [withSection('vm', { disks: [{ name: 'disk0', sizeMiB: 1024 }] }), 'command vm.disks'],
    [withSection('vm', { disks: [...base.vm.disks, { name: 'more', sizeMiB: 1 }] }), 'together vm.disks'],
    [withSection('vm', { disks: [{ name: 'more', sizeMiB: 1 }, ...base.vm.disks] }), 'command vm.disks'],
    [parseConfig({ ...base, nodes: base.nodes.slice(0, 1) }), 'command nodes'],
  ];
  for (const [after, expected] of cases) {
    const found = changesOf(config, after).map(({ path, reach }) => `${reach} ${path}`);
    t.equal(found.join(', '), expected, expected || 'nothing');
  }
  t.end();
});

t.test('what members compare when they meet changes together', (t) => {
  const compared = Object.keys(termsOf(config)).filter((path) => path.includes('.') && path !== 'vm.disks');
  t.ok(compared.length > 15);
  for (const path of compared) {
    const [section = '', field = ''] = path.split('.');
    const sections = config as unknown as Readonly<Record<string, object>>;
    const changed = { ...config, [section]: { ...sections[section], [field]: 'something else' } };
    t.equal(changesOf(config, changed)[0]?.reach, section === 'timing' ? 'log' : 'together', path);
  }
  t.end();
});

t.test(
  'a change of vm.backups is refused for a running cluster exactly if members would refuse each other',
  (t) => {
    for (const release of ['immediate', 'compared', 'synchronised']) {
      const settings = ['active', 'auto', ...(release === 'immediate' ? [] : ['passive'])];
      const configs = settings.map((backups) =>
        parseConfig({ ...base, output: { release }, vm: { ...base.vm, backups } }),
      );
      for (const [i, before] of configs.entries()) {
        const after = configs[(i + 1) % configs.length]!;
        const reach = isDeepStrictEqual(termsOf(before), termsOf(after)) ? 'restart' : 'together';
        t.match(
          changesOf(before, after),
          [{ path: 'vm.backups', reach }],
          `${release}, from ${settings[i]!}`,
        );
      }
    }
    t.end();
  },
);

t.test('onPoweroff and whenUnprotected are absent unless set, and take a restart', (t) => {
  t.notMatch(JSON.stringify(withSection('output', {})), /onPoweroff|whenUnprotected/);
  t.match(changesOf(config, withSection('vm', { onPoweroff: 'stop' })), [{ reach: 'restart' }]);
  const output = { release: 'compared', whenUnprotected: 'hold' };
  t.match(changesOf(withSection('output', { release: 'compared' }), withSection('output', output)), [
    { reach: 'restart' },
  ]);
  t.throws(() => withSection('vm', { onPoweroff: 'halt' }), /vm.onPoweroff: must be/);
  t.throws(() => withSection('output', { whenUnprotected: 'hold' }), /needs output.release/);
  t.throws(() => parseConfig({ ...base, output, nodes: base.nodes.slice(0, 1) }), /at least two nodes/);
  t.end();
});
