/** Starts the side jobs that run by timers or on the host's events. */
import { loadNative } from '../adapters/addon/native.js';
import { giveSigns } from '../adapters/host/alive.js';
import { cardsOf } from '../api/config/vm-config.js';
import { diskPlaces } from '../api/directory/cluster.js';
import { bounds } from '../lib/bounds.js';
import { messageOf } from '../lib/errors.js';
import { SideJob } from '../lib/side-job.js';
import type { Beacon } from './beacon/beacon.js';
import { recordLanAddresses } from './observe/lan-addresses.js';
import { LimitWatch } from './observe/limit-watch.js';
import { startMetrics } from './observe/metrics.js';
import type { Parts } from './parts.js';
import { logRdmaLink } from './observe/rdma-link.js';
import { watchSnapshots } from './archive/snapshot-watch.js';
import { showGuest } from './show-guest.js';
import { probeService, watchHost, type WatchPorts } from './observe/watch.js';

export function startPeriodicJobs(parts: Parts, beacon: Beacon): SideJob[] {
  const { config, node, paths } = parts.stored;
  const { engine, plane, recorder, placement, tally, sources, manager, logger, warn, now } = parts;
  const { replica } = parts.log;
  const limits = new LimitWatch({
    counters: () => plane.counters(),
    isPrimary: () => engine.role === 'primary',
    record: (entry) => recorder.record(entry),
  });
  const watch: WatchPorts = {
    ...{ native: loadNative(), engine, now },
    files: [paths.directory, paths.wal, ...diskPlaces(parts.shaped, node).map(({ path }) => path)],
    rdma: () => replica.link()?.device ?? null,
    missing: (what) => logger.info(`HOST_EVENTS: ${what}`),
  };
  const heartbeatFailed = (error: unknown): void =>
    warn(`cannot write this host's heartbeat to shared storage: ${messageOf(error)}`);

  const jobs: Readonly<Record<string, (job: SideJob) => void>> = {
    'backup schedule': (job) => parts.scheduler.start(job),
    'repository owner': (job) => parts.scheduler.owner.start(job),
    'snapshot guard': (job) => watchSnapshots(job, parts),
    'snapshot exchange': (job) => parts.snapshots.start(job),
    beacon: (job) => showGuest(job, parts, beacon),
    'host watch': (job) => watchHost(job, config, node, watch),
    'service probe': (job) => probeService(job, config, node, watch),
    'leader placement': (job) => placement?.start(job),
    'limit events': (job) => job.every(bounds.limitLookMs, () => limits.look(now())),
    metrics: (job) => startMetrics(job, { tally, logger, sources, replica, manager, now }),
    'guest usage': (job) => parts.usage.start(job),
    'RDMA link log': (job) => logRdmaLink(job, replica, logger),
    'tap watch': (job) =>
      job.every(bounds.tapRestoreMs, () => {
        if (replica.restoreTaps() > 0) warn('a tap was deleted and made anew, and is attached again');
      }),
    'LAN addresses': (job) => {
      if (!node.vm || config.vm.kind !== 'qemu') return;
      recordLanAddresses(job, {
        path: paths.lan,
        configured: cardsOf(config.vm).flatMap(({ address }) => address ?? []),
        takeNew: () => replica.takeSourceAddresses(),
        standing: () => ({ view: engine.core.status.view, isPrimary: engine.role === 'primary' }),
      });
    },
    'storage heartbeat': (job) => job.defer(giveSigns(node, heartbeatFailed)),
  };
  const scrubJob = parts.scrubJob.start((job) => {
    job.defer(() => parts.scrub?.stop());
    return parts.scrub?.run();
  });
  return [...Object.entries(jobs).map(([name, begin]) => new SideJob(name, warn).start(begin)), scrubJob];
}
