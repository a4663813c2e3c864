/**
 * Lengthens the engine's deadlines on slow storage and slow links. Each deadline grows by the number of
 * consecutive fsyncs or round trips that it has to cover.
 */
import type { Milliseconds } from '../consensus/types.js';
import { bounds } from '../lib/bounds.js';
import type { EngineOptions } from './types.js';
import type { StorageLatency } from './members/storage-latency.js';

export type FsyncTimes = Readonly<Pick<StorageLatency, 'ownMs' | 'slowestMs'>>;

/**
 * The fsyncs in one cluster change: one commit, then a record and two configuration files, each of which also
 * needs an fsync of its directory.
 */
const fsyncsPerChange = 8;

/**
 * Returns `options` with deadlines that grow with `latency` and `roundTripMs`. These deadlines are getters,
 * so read them at each use.
 */
export function withLatencies(
  options: EngineOptions,
  latency: FsyncTimes,
  roundTripMs: () => Milliseconds,
): EngineOptions & { readonly ackSilenceMs: Milliseconds } {
  const own = (): Milliseconds => latency.ownMs;
  const slowest = (): Milliseconds => latency.slowestMs;
  // A resync's target stores the `vm-sync` log entry, and writes its staged pages, its journal, its images
  // and the record of their state.
  const session = { failingMs: 10, offerWaitMs: 10, progressWaitMs: 10, confirmWaitMs: 10, pauseMaxMs: 4 };
  const core = lengthened({ ...options.transfer.core, roundLatencyMs: 0 }, session, slowest);
  // A round exchanges digests and pages, for the memory and for each changed part of the disks.
  const rounds = { roundLatencyMs: 10, pauseMaxMs: 20 };
  const slowLink = (): Milliseconds => (roundTripMs() < bounds.roundTripSlowMs ? 0 : roundTripMs());
  const parts = {
    ...options,
    transfer: { ...options.transfer, core: lengthened(core, rounds, slowLink) },
    lastSync: lengthened(options.lastSync, { bootMs: 20, offMs: 20 }, slowest),
    // QEMU's main loop blocks while it drains and flushes its disks. The guest's service also waits for
    // fsyncs.
    readiness: lengthened(
      lengthened(options.readiness, { hangMs: 3, checkpointMs: 4 }, own),
      { outputWaitMs: 4 },
      slowest,
    ),
    guard: lengthened(options.guard, { silentMs: 4 }, own),
  };
  // A backup acknowledges nothing while it starts a log segment. Its control messages do not wait for a disk,
  // so `mailSilenceMs` itself is not lengthened.
  return lengthened({ ...parts, ackSilenceMs: options.mailSilenceMs }, { ackSilenceMs: 4 }, slowest);
}

/** The timeout for one step of a change to the cluster record, the membership or the safety settings. */
export function changeTimeoutMs(baseMs: Milliseconds, { slowestMs }: FsyncTimes): Milliseconds {
  return baseMs + fsyncsPerChange * slowestMs;
}

function lengthened<Key extends string, Times extends Readonly<Record<Key, Milliseconds>>>(
  times: Times,
  counts: Readonly<Record<Key, number>>,
  unitMs: () => Milliseconds,
): Times {
  const properties: PropertyDescriptorMap = Object.getOwnPropertyDescriptors(times);
  for (const key of Object.keys(counts) as Key[])
    properties[key] = { enumerable: true, get: () => times[key] + counts[key] * unitMs() };
  return Object.defineProperties({}, properties) as Times;
}
