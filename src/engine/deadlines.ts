/** The engine's deadlines that cover fsyncs or round trips, and how many in a row each covers. */
import type { Milliseconds } from '../consensus/types.js';
import { bounds } from '../lib/bounds.js';
import type { EngineOptions } from './types.js';
import type { StorageLatency } from './members/storage-latency.js';

export type FsyncTimes = Readonly<Pick<StorageLatency, 'ownMs' | 'slowestMs'>>;

/** A commit, then a record and two copies of the configuration, each with its directory. */
const fsyncsPerChange = 8;

/** `options`, with deadlines that follow `latency` and `roundTripMs`. They have to be read at each use. */
export function withLatencies(
  options: EngineOptions,
  latency: FsyncTimes,
  roundTripMs: () => Milliseconds,
): EngineOptions & { readonly ackSilenceMs: Milliseconds } {
  const own = (): Milliseconds => latency.ownMs;
  const slowest = (): Milliseconds => latency.slowestMs;
  // A target commits the vm-sync, and writes its staged pages, its journal, its images and its note.
  const session = { failingMs: 10, offerWaitMs: 10, progressWaitMs: 10, confirmWaitMs: 10, pauseMaxMs: 4 };
  const core = lengthened({ ...options.transfer.core, roundLatencyMs: 0 }, session, slowest);
  // A round exchanges digests and pages, for the memory and for each changed part of the disks.
  const rounds = { roundLatencyMs: 10, pauseMaxMs: 20 };
  const slowLink = (): Milliseconds => (roundTripMs() < bounds.roundTripSlowMs ? 0 : roundTripMs());
  const parts = {
    ...options,
    transfer: { ...options.transfer, core: lengthened(core, rounds, slowLink) },
    lastSync: lengthened(options.lastSync, { bootMs: 20, offMs: 20 }, slowest),
    // QEMU's main loop waits while it drains and flushes its disks, and a service for its own fsyncs.
    readiness: lengthened(
      lengthened(options.readiness, { hangMs: 3, checkpointMs: 4 }, own),
      { outputWaitMs: 4 },
      slowest,
    ),
    guard: lengthened(options.guard, { silentMs: 4 }, own),
  };
  // A follower acknowledges nothing while it starts a segment. Its mail waits for no disk.
  return lengthened({ ...parts, ackSilenceMs: options.mailSilenceMs }, { ackSilenceMs: 4 }, slowest);
}

/** For one step of a change that members store: of the cluster record, the membership or the safety settings. */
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
