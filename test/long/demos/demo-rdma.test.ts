/** The whole design as `make demo-rdma` runs it: KVM guests with a disk over verbs, a leadership transfer and a failover. */
import t from 'tap';

import { rdmaDemoOptions } from '../../../cluster/demo/options.js';
import { bedLimitSeconds } from '../../../cluster/demo/rdma-bed.js';
import type { RdmaReport } from '../../../cluster/demo/rdma-report.js';
import { demo, leftovers } from '../../support/demos.js';
import { runLong } from '../../support/live-cluster.js';

const buildSeconds = 300;
const limitMs = (bedLimitSeconds * rdmaDemoOptions(process.env, 0).slow + buildSeconds) * 1000;
const timeout = limitMs + 10_000;
const variants = {
  'with a backup and a witness': {},
  // Redis is deterministic here, so compared output needs no checkpoint after the initial sync.
  'with two backups and a checkpoint for every reply': { GUESTS: '3', RELEASE: 'synchronised' },
};
t.setTimeout(Object.keys(variants).length * timeout);

for (const [name, options] of Object.entries(variants)) {
  await t.test(`a KVM guest fails over on RDMA and loses nothing, ${name}`, { timeout }, async (t) => {
    const before = leftovers();
    const { status, out, err } = await runLong(demo, ['rdma'], { ...options, JSON: '1', SEED: '7' }, limitMs);
    t.equal(status, 0, err.replaceAll(/^softroce: running .*\n/gm, '').slice(-4000));
    const report = JSON.parse(out.trimEnd().split('\n').at(-1) ?? '') as RdmaReport;
    t.has(report, {
      ok: true,
      accelerator: 'kvm',
      fabric: 'verbs',
      lost: 0,
      wrong: 0,
      connection_survived: true,
    });
    t.ok(report.acked >= 60, `${report.acked} writes acknowledged`);
    t.equal(report.on_disk, report.acked, 'all of them are in the disk image');
    const [first, second, last] = report.primaries;
    t.not(second, first, 'leadership was transferred');
    t.not(last, second, 'the VM failed over');
    t.same(leftovers(), before);
  });
}
