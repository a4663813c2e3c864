/** What loads run against: an unprotected guest or a cluster. */
import { mkdtempSync, realpathSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import type { Interrupt } from '../../src/lib/interrupt.js';
import type { Service } from './catalog.js';
import { limits } from './constants.js';
import type { HostProcess } from './cpu.js';
import type { Image } from './images.js';
import type { Machine } from './options.js';
import { withProbe } from './probe.js';
import type { ClientSite } from './tools.js';
import type { ClusterFigures } from './watch.js';

export interface GuestSetup {
  readonly image: Image;
  readonly machine: Machine;
  readonly interrupt: Interrupt;
}

export interface Setup extends GuestSetup {
  readonly service: Service;
}

export interface Target extends ClientSite {
  start(): Promise<void>;
  /** Also cleans up after a start that failed. */
  stop(): Promise<void>;
  /** Returns when a measurement may begin. */
  settle(): Promise<void>;
  processes(): Promise<HostProcess[]>;
  /** Runs `load`, and reports what replication did meanwhile. */
  watch<T>(load: () => Promise<T>): Promise<[T, ClusterFigures | null]>;
}

export async function withScratch(use: (scratch: string) => Promise<void>): Promise<void> {
  const scratch = realpathSync(mkdtempSync(join(tmpdir(), 'falcon-bench-')));
  try {
    await use(scratch);
  } finally {
    rmSync(scratch, { recursive: true, force: true });
  }
}

/** Boots a target, and removes it whatever happens. */
export function withStarted<T extends Target>(
  create: (scratch: string) => T,
  use: (target: T) => Promise<void>,
): Promise<void> {
  return withScratch(async (scratch) => {
    const target = create(scratch);
    try {
      await target.start();
      await use(target);
    } finally {
      await target.stop();
    }
  });
}

/** As `withStarted`, and calls `use` once the service responds. */
export function withTarget<T extends Target>(
  { service, interrupt }: Setup,
  create: (scratch: string) => T,
  use: (target: T) => Promise<void>,
): Promise<void> {
  return withStarted(create, async (target) => {
    await withProbe(target, service, (probe) =>
      Promise.race([probe.say('ready', limits.commandMs), interrupt.pause(limits.commandMs)]),
    );
    interrupt.check();
    await use(target);
  });
}
