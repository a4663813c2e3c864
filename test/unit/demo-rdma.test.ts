/** The RDMA demo's options, and that its verdict notices each kind of loss. */
import t from 'tap';

import { rdmaDemoOptions } from '../../cluster/demo/options.js';
import { makeRdmaReport, type Observed } from '../../cluster/demo/rdma-report.js';
import type { ReplicaStatus } from '../../src/api/admin/status.js';

function primaries(accelerator: string, rdma: { posted: number } | null): Observed['primaries'] {
  const status = { node: 'h1', hardware: { accelerator }, link: { rdma } } as ReplicaStatus;
  return [status, status, status];
}

void t.test('options', (t) => {
  t.same(rdmaDemoOptions({ RDMA: '' }, 1).devices, []);
  t.same(rdmaDemoOptions({ RDMA: 'mlx5_0,mlx5_1' }, 1).devices, ['mlx5_0', 'mlx5_1']);
  for (const env of [
    { RDMA: 'a,,b' },
    { RDMA: 'a,b,c,d' },
    { GUESTS: '1' },
    { SLOW: '33' },
    { RELEASE: 'immediate' },
  ])
    t.throws(() => rdmaDemoOptions(env, 1), { code: 'USAGE' }, JSON.stringify(env));
  t.end();
});

void t.test('any one fault fails the demo', (t) => {
  const tally = { acked: 60, readBack: 60, lost: 0, wrong: 0, alive: true, trouble: [], gaps: [] };
  const good: Observed = { seed: 1, primaries: primaries('kvm', { posted: 9 }), tally, onDisk: 60 };
  t.ok(makeRdmaReport(good).ok);
  const faults: Record<string, Partial<Observed>> = {
    'a lost write': { tally: { ...tally, lost: 1 } },
    'a wrong reply': { tally: { ...tally, wrong: 1 } },
    'a write that was not read back': { tally: { ...tally, readBack: 59 } },
    'a broken connection': { tally: { ...tally, alive: false } },
    'a write that is not on disk': { onDisk: 59 },
    'an emulated guest': { primaries: primaries('tcg', { posted: 9 }) },
    'another fabric': { primaries: primaries('kvm', null) },
  };
  for (const [name, fault] of Object.entries(faults)) t.notOk(makeRdmaReport({ ...good, ...fault }).ok, name);
  t.end();
});
