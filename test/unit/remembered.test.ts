/** What a node keeps from one run to the next: who was replaced, who the members are, how long a lease may bind it. */
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';

import { parseConfig } from '../../src/api/config/config.js';
import { Memory } from '../../src/daemon/state/remembered.js';
import { termsOf } from '../../src/daemon/setup/terms.js';

const nodes = ['h1', 'h2', 'h3'];
const place = (incarnation: number): { incarnation: number; address: string; port: number } => ({
  incarnation,
  address: `10.0.${incarnation}.3`,
  port: 7400,
});

void t.test('it is there after a restart, and only grows', async (t) => {
  const directory = t.testdir();
  const first = Memory.open(directory, nodes);
  const configured = { ...place(1), index: 2 };
  t.same([first.boundMs, first.newest('h3', configured)], [0, configured]);
  await first.bind(202);
  await first.learn('h3', place(2));
  await first.learn('h3', place(1));
  const second = Memory.open(directory, nodes);
  t.equal(second.boundMs, 202);
  t.same(second.newest('h3', configured), { ...place(2), index: 2 }, 'where the new host is, too');
  t.same(second.newest('h3', place(3)), place(3), 'a newer configuration counts');
  t.same(second.newest('h2', place(1)), place(1));
});

void t.test('a node does not run among other members than before', async (t) => {
  const directory = t.testdir();
  await Memory.open(directory, nodes).bind(42);
  t.throws(() => Memory.open(directory, [...nodes, 'h4', 'h5']), {
    code: 'CONFIG_INVALID',
    message: /has run in a cluster of h1 h2 h3/,
  });
  t.throws(() => Memory.open(directory, ['h2', 'h1', 'h3']), { code: 'CONFIG_INVALID' });
});

void t.test('a damaged file is told, not taken for none', async (t) => {
  const directory = t.testdir();
  await Memory.open(directory, nodes).learn('h3', place(2));
  const path = join(directory, 'remembered.json');
  const text = readFileSync(path, 'utf8');
  for (const damaged of ['', text.slice(0, 20), '[]', text.replace('7400', '"7400"'), '{"nodes":["h1"]}']) {
    writeFileSync(path, damaged);
    t.throws(() => Memory.open(directory, nodes), { code: 'CONFIG_UNREADABLE' }, damaged);
  }
});

void t.test('terms are what members must share, and nothing that may differ between their hosts', (t) => {
  const base = {
    version: 1,
    cluster: 'test-00000001',
    nodes: nodes.map((name, index) => ({ name, address: `10.0.0.${index + 1}` })),
    vm: { kind: 'qemu' },
  };
  const terms = termsOf(parseConfig(base));
  const same = [
    {
      nodes: base.nodes.map(({ name }, index) => ({
        name,
        address: `10.0.9.${index + 1}`,
        incarnation: 2,
        port: 7500,
      })),
    },
    { poll: { mode: 'busy' } },
    { log: { retainBytes: 2 ** 31 } },
    { vm: { kind: 'qemu', kernel: '/elsewhere/vmlinux', tap: 'tap7' } },
  ];
  for (const change of same) {
    const changed = { ...base, ...change };
    t.same(termsOf(parseConfig(changed)), terms, JSON.stringify(change));
  }
  const others = [
    { timing: { leaseMs: 30 } },
    { durability: 'memory' },
    { firstBoot: 'each' },
    { nodes: base.nodes.map((node, index) => ({ ...node, vm: index !== 2 })) },
    { log: { ringBytes: 2 ** 20 } },
    { vm: { kind: 'qemu', memoryMiB: 512 } },
    { vm: { kind: 'qemu', mac: '52:54:00:fa:1c:02' } },
    { vm: { kind: 'none' } },
    { output: { masks: [{ port: 80, mask: [{ start: 'Date: ', bytes: 29 }] }] } },
  ];
  for (const change of others)
    t.not(JSON.stringify(termsOf(parseConfig({ ...base, ...change }))), JSON.stringify(terms));
  t.end();
});
