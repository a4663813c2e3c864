/** The estimate of `falcon protect --check`: the domain's load, the hosts' links, and when they do not fit. */
import { mkdirSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

import { linkOf } from '../../src/adapters/host/link-speed.js';
import { FalconError } from '../../src/lib/errors.js';
import { monotonicMs } from '../../src/lib/time.js';
import type { ClusterSpec } from '../../src/operations/create/create.js';
import { describeCost, estimateCost, type Member } from '../../src/operations/libvirt/cost.js';
import { temporaryDirectory } from '../support/directory.js';
import { MockClock } from '../support/mock-clock.js';

const local = { machines: [], nodes: 3 } as unknown as ClusterSpec;
const state = (): Promise<'running'> => Promise.resolve('running');

await t.test('the load is summed over devices, and averaged over samples', async (t) => {
  new MockClock(t).run();
  const dirty = ['calc_status=1', ...[10, 20, 60].map((rate) => `megabytes_per_second=${rate}`)];
  const MiBPerSecond = { 'block.0.wr': 1, 'block.1.wr': 2, 'block.0.rd': 50, 'net.0.rx': 4, 'net.0.tx': 5 };
  const counters = (): string[] =>
    Object.entries(MiBPerSecond).map(
      ([name, rate]) => `  ${name}.bytes=${Math.round((rate * 2 ** 20 * monotonicMs()) / 1000)}`,
    );
  const run = (_command: string, option?: string): Promise<string> =>
    Promise.resolve(option === '--dirtyrate' ? `  dirtyrate.${dirty.shift()}` : counters().join('\n'));
  t.same(await estimateCost({ state, run }, local), [
    'load: 30.0 MiB/s of memory changed, 3.0 MiB/s written to disks, 4.0 MiB/s received, 5.0 MiB/s sent',
    'replication: about 310.4 Mb/s to each backup, 620.8 Mb/s from the primary',
  ]);
});

await t.test('a load that cannot be sampled is unknown, and no obstacle', async (t) => {
  const run = (): Promise<string> => Promise.reject(new FalconError('LIBVIRT_FAILED', 'unknown command'));
  t.same(await estimateCost({ state, run }, local), [
    "warning: the domain's load is unknown: unknown command",
  ]);
  t.match(await estimateCost({ state: () => Promise.resolve('off'), run }, local), [/is not running/]);
});

await t.test('each host whose link is too slow gets a warning', (t) => {
  const load = { memory: 60e6, disks: 5e6, received: 15e6, sent: 50e6 };
  const host = (ssh: string, bitsPerSecond: number, carriesLan = false): Member => ({
    ssh,
    vm: ssh !== 'witness',
    link: { nic: 'eno1', bitsPerSecond, carriesLan },
  });
  const warnings = (...others: Member[]): string =>
    describeCost(load, [host('h1', 1e10), ...others])
      .slice(2)
      .join('\n');
  t.equal(warnings(host('h2', 1e9), host('witness', 1e9)), '');
  t.equal(
    warnings(host('h2', 1e9), host('h3', 1e10)),
    'warning: h2 would carry 1.3 Gb/s, and eno1 has 1 Gb/s: expect a slower guest',
  );
  t.match(
    warnings(host('h2', 1e9, true), host('witness', 1e9)),
    /h2 would carry 1 Gb/,
    "with the VM's output",
  );
  t.equal(warnings(host('h2', 1e9), host('witness', 2e6)), '', 'a witness gets no input');
  t.match(warnings(host('h2', 1e10), { ssh: 'h3', vm: true, link: null }), /link of h3 is unknown/);
  t.end();
});

await t.test('the speed of a link is that of the NIC below it', (t) => {
  const devices = temporaryDirectory(t);
  const add = (name: string, files: Record<string, number>, ...lower: string[]): void => {
    mkdirSync(join(devices, name));
    for (const [file, value] of Object.entries(files)) writeFileSync(join(devices, name, file), `${value}\n`);
    for (const other of lower) symlinkSync(join(devices, other), join(devices, name, `lower_${other}`));
  };
  add('eno1', { device: 0, speed: -1 });
  add('eno2', { device: 0, speed: 1000 });
  add('eno3', { device: 0, speed: 25_000 });
  add('vnet0', { tun_flags: 0, speed: 10_000 });
  add('veth0', { speed: 10_000 });
  add('bond0', { speed: 2000 }, 'eno1', 'eno2');
  add('bond0.7', {}, 'bond0');
  add('br0', { speed: 10_000 }, 'bond0', 'vnet0', 'veth0');
  for (const device of ['br0', 'bond0.7'])
    t.same(linkOf(device, ['br0:20'], devices), { nic: 'eno2', bitsPerSecond: 1e9, carriesLan: true });
  t.same(linkOf('eno3', ['br0'], devices), { nic: 'eno3', bitsPerSecond: 25e9, carriesLan: false });
  t.equal(linkOf('eno1', [], devices), null);
  t.end();
});
