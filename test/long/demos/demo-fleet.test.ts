/** The demo of a fleet, with maintenance of a host before: real machines, real power controls, and VMs that get new copies by themselves. */
import t from 'tap';

import { demo } from '../../support/demos.js';
import { runLong } from '../../support/live-cluster.js';
import { whyNoMachines } from '../../support/machines.js';

const cannot = whyNoMachines();
const limitMs = 1_500_000;
t.setTimeout(limitMs);

t.test('a fleet loses one host after the other', cannot === null ? {} : { skip: cannot }, async (t) => {
  const { status, out, err } = await runLong(
    demo,
    ['fleet'],
    { JSON: '1', SEED: '3', MAINTAIN: '1' },
    limitMs,
  );
  t.equal(status, 0, err.slice(-4000));
  const report = JSON.parse(out.trimEnd().split('\n').at(-1) ?? '') as { readonly acked: number };
  t.match(report, {
    ...{ ok: true, lost: 0, wrong: 0, connections_survived: true },
    mishaps: [
      { host: 'h2', became: 'Available' },
      { host: 'h4', became: 'Fenced' },
      { host: 'h5', became: 'Fenced' },
    ],
    replicas: {
      web: [/h[123]/, /h[123]/, /h[123]/],
      db: [/h[123]/, /h[123]/, /h[123]/],
      mail: [/h[123]/, /h[123]/, /h[123]/],
    },
  });
  t.ok(report.acked > 1000, `${report.acked} writes acknowledged`);
});
