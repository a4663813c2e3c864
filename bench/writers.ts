/** make bench-writers: how long a small request waits while the guest writes as fast as it can. See docs/performance.md. */

import type { Session } from '../test/chaos/programs.js';
import { table } from '../tools/reference/markdown.js';
import { FalconError } from '../src/lib/errors.js';
import { Interrupt } from '../src/lib/interrupt.js';
import { monotonicMs } from '../src/lib/time.js';
import { inBackground, program } from '../test/support/network-suite/scenario.js';
import { guestAddress, Site, type SiteOptions } from '../test/support/network-suite/site.js';
import { writers } from '../test/support/network-suite/writers.js';
import { withProtection } from '../test/support/steps/bed.js';
import { runBenchmark } from './run-benchmark.js';
import { unprotectedEventsIn, watchCluster, type Watched } from './services/watch.js';

/** In this order, because the link stays slow. */
const loads = {
  fstrim: writers.fstrim,
  write: writers.write(2048),
  memory: writers.rewrite(40),
  mkfs: writers.mkfs,
  'slow-spare': writers.rewrite(40),
} as const;
type Load = keyof typeof loads;

interface Timing {
  readonly seconds: number;
  readonly longestMs: number;
}

const interrupt = new Interrupt();
/** What a load has left behind may delay clients after its end. */
const aftermathMs = 2000;

function chosenLoads(): Load[] {
  const all = Object.keys(loads) as Load[];
  const wanted = process.env['LOADS']?.split(/[\s,]+/).filter(Boolean) ?? all;
  if (!wanted.every((name) => Object.hasOwn(loads, name)))
    throw new FalconError('USAGE', `LOADS takes ${all.join(', ')}`);
  return all.filter((name) => wanted.includes(name));
}

function chosenBackups(): SiteOptions['kind'] {
  const wanted = process.env['BACKUPS'] ?? 'auto';
  if (wanted === 'auto' || wanted === 'active' || wanted === 'passive') return wanted;
  throw new FalconError('USAGE', 'BACKUPS takes auto, active or passive');
}

function watched({ cluster }: Site): Watched {
  const { directory, config } = cluster.place;
  return {
    replicas: () => cluster.replicas(),
    status: (node) => cluster.replica(node),
    unprotectedEvents: () => unprotectedEventsIn(directory, config.nodes),
  };
}

async function time(site: Site, client: Session, load: Load): Promise<Timing> {
  interrupt.check();
  await client.request('');
  const begun = monotonicMs();
  await site.guest(`set -e; ${loads[load]}`);
  const seconds = (monotonicMs() - begun) / 1000;
  await interrupt.pause(aftermathMs);
  return { seconds, longestMs: Number(await client.request('')) };
}

async function onSite<T>(
  kind: SiteOptions['kind'],
  work: (site: Site, client: Session) => Promise<T>,
): Promise<T> {
  const cleanups: (() => unknown)[] = [];
  try {
    const site = await Site.start({ teardown: (one) => cleanups.push(one) }, { kind, disksGiB: [128, 128] });
    await site.guest(`${inBackground('nc -ll -p 7 -e cat')}\n${writers.prepare}`);
    return await work(site, site.session('client', ...program('echo'), '7', guestAddress));
  } finally {
    for (const cleanup of cleanups.reverse()) await cleanup();
  }
}

async function rowOf(site: Site, client: Session, load: Load, plain: Timing): Promise<string[]> {
  const primary = await withProtection(site.cluster);
  const spare = (await site.cluster.replicas()).find(({ node }) => node !== primary.node)!;
  if (load === 'slow-spare') await site.slowDown(spare, '20mbit');
  const [own, figures] = await watchCluster(watched(site), () => time(site, client, load));
  return [
    load,
    own.seconds.toFixed(1),
    (own.seconds / plain.seconds).toFixed(1),
    `${own.longestMs} / ${plain.longestMs}`,
    `${figures.unprotectedEvents}`,
    figures.modes.join(', '),
  ];
}

async function main(): Promise<void> {
  const chosen = chosenLoads();
  const backups = chosenBackups();
  const plain = new Map<Load, Timing>();
  await onSite('plain', async (site, client) => {
    for (const load of chosen) plain.set(load, await time(site, client, load));
  });
  const head = ['Load', 'Seconds', 'Times plain', 'Longest wait, ms / plain', 'Times unprotected', 'Backups'];
  const rows: string[][] = [];
  try {
    await onSite(backups, async (site, client) => {
      for (const load of chosen) rows.push(await rowOf(site, client, load, plain.get(load)!));
    });
  } finally {
    process.stdout.write(`${table(head, rows)}\n`);
  }
}

await runBenchmark('bench-writers', interrupt, main);
