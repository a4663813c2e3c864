/** What `falcon ui` makes of the replicas' answers. */
import { symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';

import type { GuestUsage } from '../../src/lib/guest-usage.js';
import { listIsoImages } from '../../src/ui/iso-images.js';
import { vm as vmSchema, type VmView } from '../../src/ui/schemas.js';
import { UsageSeries } from '../../src/ui/usage-series.js';
import { temporaryDirectory } from '../support/directory.js';
import { scenes, viewOf } from '../support/ui-states.js';
import { sampleUsage } from '../support/usage.js';

await t.test(
  'an outage says whether the memory is kept, and whether the VM continues by itself',
  async (t) => {
    const found: Record<string, string> = {};
    for (const [name, scene] of Object.entries(scenes)) {
      const { health, outage } = vmSchema.parse(await viewOf(scene));
      if (outage === null) continue;
      const { cause, memory, keptOn, resumes } = outage;
      found[name] = [health.state, cause, memory, ...keptOn, resumes].join(' ');
    }
    t.strictSame(found, {
      failover: 'DOWN failover kept h1 soon',
      booting: 'DOWN booting lost soon',
      held: 'DOWN held kept h1 after-repair',
      waiting: 'DOWN waiting unknown after-repair',
      'no-majority': 'DOWN no-majority kept h1 after-repair',
      'witness-alone': 'DOWN no-majority unknown after-repair',
      orphaned: 'DOWN no-replica replicated h1 never',
      crashed: 'DOWN no-replica lost never',
      'powered-off': 'STOPPED stopped lost never',
      stopped: 'STOPPED stopped lost never',
      standby: 'STOPPED stopped lost never',
    });
    const besideStopped = await viewOf({
      ...scenes['no-majority'],
      silent: { h2: 'stopped', h3: 'stopped' },
    });
    t.match(besideStopped.outage, { memory: 'kept', resumes: 'never', mayServeElsewhere: false });
  },
);

await t.test('a witness and a backup without ssh keys tell what the primary tells', async (t) => {
  const story = ({ health, primary, failures, outage, usage, guest, hosts }: VmView): unknown => [
    ...[health.state, health.servesOn, primary, failures, outage, usage, guest],
    hosts.map(({ name, standing, connected }) => [name, standing, connected]),
  ];
  for (const scene of [scenes.protected, scenes.unprotected, scenes.held]) {
    const atWitness = await viewOf({ ...scene, silent: { h1: 'keyless', h2: 'keyless' } });
    t.strictSame(story(atWitness), story(await viewOf(scene)));
  }
  const atBackup = await viewOf({ silent: { h1: 'keyless', h3: 'keyless' } });
  t.strictSame(story(atBackup), story(await viewOf({})));
});

await t.test('usage is a rate, and no point spans a failover, a boot or a silence', async (t) => {
  const series = new UsageSeries();
  const add = (second: number, primary: string, cpuMs: number): void => {
    const usage: GuestUsage = { ...sampleUsage, at: new Date(1000 * second).toISOString(), cpuMs };
    series.add(new Date(), primary, { ...usage, nics: [{ ...sampleUsage.nics[0]!, sentBytes: cpuMs }] });
  };
  add(0, 'h1', 1000);
  add(2, 'h1', 4000);
  add(2, 'h1', 4000);
  add(4, 'h2', 9000);
  add(6, 'h2', 10);
  add(60, 'h2', 500);
  t.equal(series.points.length, 1);
  t.match(series.points, [{ primary: 'h1', cpus: 1.5, sentBytesPerSecond: 1500, readBytesPerSecond: 0 }]);
});

await t.test('only plain ISO files are offered', async (t) => {
  const directory = temporaryDirectory(t);
  for (const name of ['b.ISO', 'a.iso', 'disk.qcow2']) writeFileSync(join(directory, name), '');
  symlinkSync(join(directory, 'disk.qcow2'), join(directory, 'link.iso'));
  t.same(
    await listIsoImages([join(directory, 'absent'), directory]),
    ['a.iso', 'b.ISO'].map((name) => join(directory, name)),
  );
});
