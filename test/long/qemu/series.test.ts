// Hosts may have different versions of QEMU, as they do while a cluster is upgraded: guests move between them both ways.
import { readFileSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

import { whyNoNamespaces } from '../../support/network.js';
import { qemuOfSeries } from '../../qemu/lab.js';
import { copyPages, differingPages } from '../../qemu/pages.js';
import { RedisGuest } from '../../qemu/redis-guest.js';

t.setTimeout(1_200_000);

const series = ['7.2', '10.0'] as const;

function whyNot(): string | false {
  const missing = series.filter((one) => qemuOfSeries(one) === null);
  if (missing.length > 0) return `needs cluster/qemu/build --series ${missing.join(' and ')}`;
  return whyNoNamespaces() ?? false;
}

/** So that there is one of each device that a guest of ours can have. */
const DEVICES = [
  ...['blk', 'scsi'].flatMap((name) => ['-blockdev', `driver=null-co,node-name=${name},size=1048576`]),
  ...['-device', 'virtio-blk-pci,drive=blk,serial=blk,write-cache=on,discard=on'],
  ...['-device', 'virtio-scsi-pci,id=bus', '-device', 'scsi-hd,bus=bus.0,drive=scsi,serial=scsi'],
];

/** What the guest can ask its first processor for. */
async function processor({ qmp }: RedisGuest): Promise<Record<string, unknown>> {
  const [first] = (await qmp.execute('query-cpus-fast')) as { 'qom-path': string }[];
  const get = (property: string): Promise<unknown> =>
    qmp.execute('qom-get', { path: first!['qom-path'], property });
  const words = (await get('feature-words')) as Record<string, number>[];
  const features = words
    .filter((word) => word['features'] !== 0)
    .map((word) => JSON.stringify(word, Object.keys(word).sort()));
  const rest = await Promise.all(['family', 'model', 'stepping', 'vendor', 'level', 'xlevel'].map(get));
  return { features: features.sort(), rest };
}

/** The target has the source's memory and devices, and stands. */
async function move(source: RedisGuest, target: RedisGuest): Promise<void> {
  await source.qmp.execute('stop');
  await source.qmp.execute('falcon-save-state', { path: source.statePath });
  const pages = differingPages(source.ramPath, target.ramPath, source.ramBytes);
  copyPages(source.ramPath, target.ramPath, pages);
  await target.qmp.execute('falcon-load-state', { path: source.statePath });
}

const skip = whyNot();
for (const [from, to] of [series, [...series].reverse()] as const) {
  void t.test(`a guest of QEMU ${from} goes on in ${to}, and comes back`, { skip }, async (t) => {
    const source = await RedisGuest.start(t, DEVICES, qemuOfSeries(from)!);
    const target = await RedisGuest.start(t, ['-S', ...DEVICES], qemuOfSeries(to)!);
    t.same(await processor(target), await processor(source), 'a guest finds the same processor in both');
    await source.ready();
    t.equal(source.redis('SET', 'colour', 'green'), 'OK');
    const process = source.info('run_id');

    await move(source, target);
    await target.qmp.execute('cont');
    target.latencies(300);
    t.equal(target.redis('GET', 'colour'), 'green');
    t.equal(target.info('run_id'), process, 'it is the same process');
    t.equal(target.redis('SET', 'colour', 'blue'), 'OK');

    await move(target, source);
    await source.qmp.execute('cont');
    source.latencies(300);
    t.equal(source.redis('GET', 'colour'), 'blue');
    t.equal(source.info('run_id'), process);
    const log = readFileSync(join(source.lan.directory, 'console.log'), 'latin1');
    t.notMatch(log, /BUG:|Oops|Call Trace|clocksource/, 'its kernel has noticed nothing');
  });
}
