/** How much a running domain writes and transfers. QEMU hashes a sample of its pages, so the guest is not slowed by a dirty log. */
import { bounds } from '../../lib/bounds.js';
import { mebibyte } from '../../lib/disks.js';
import { FalconError } from '../../lib/errors.js';
import { monotonicMs, sleep, waitUntil } from '../../lib/time.js';
import type { Domain } from './virsh.js';

/** In bytes per second. */
export interface DomainLoad {
  /** Pages that change within a second, however often. */
  readonly memory: number;
  readonly disks: number;
  readonly received: number;
  readonly sent: number;
}

type Sampled = Pick<Domain, 'run'>;

/** The mean of `bounds.loadSamples` seconds. Errors: LIBVIRT_FAILED. */
export async function sampleLoad(domain: Sampled): Promise<DomainLoad> {
  const counters = (): Promise<string> => domain.run('domstats', '--block', '--interface');
  const before = await counters();
  const startMs = monotonicMs();
  let memory = 0;
  for (let sample = 0; sample < bounds.loadSamples; sample++) memory += await dirtyRate(domain);
  const after = await counters();
  const seconds = (monotonicMs() - startMs) / 1000;
  // A device may have been detached meanwhile.
  const rateOf = (field: RegExp): number => Math.max(sumOf(after, field) - sumOf(before, field), 0) / seconds;
  return {
    memory: memory / bounds.loadSamples,
    disks: rateOf(/^ *block\.\d+\.wr\.bytes=(\d+)$/gm),
    received: rateOf(/^ *net\.\d+\.rx\.bytes=(\d+)$/gm),
    sent: rateOf(/^ *net\.\d+\.tx\.bytes=(\d+)$/gm),
  };
}

/** A second is the shortest period that libvirt takes. */
async function dirtyRate(domain: Sampled): Promise<number> {
  await domain.run('domdirtyrate-calc', '--seconds', '1');
  await sleep(1000);
  let rate: string | undefined;
  const isMeasured = async (): Promise<boolean> => {
    rate = /^ *dirtyrate\.megabytes_per_second=(\d+)$/m.exec(
      await domain.run('domstats', '--dirtyrate'),
    )?.[1];
    return rate !== undefined;
  };
  if (!(await waitUntil(isMeasured, { timeoutMs: bounds.loadSampleMs, everyMs: bounds.pollMs })))
    throw new FalconError('LIBVIRT_FAILED', 'it reports no dirty rate');
  return Number(rate) * mebibyte;
}

function sumOf(statistics: string, field: RegExp): number {
  return [...statistics.matchAll(field)].reduce((sum, [, value]) => sum + Number(value), 0);
}
