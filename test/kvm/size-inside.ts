// `node size-inside.js PLAN` prints a SizeReport for each machine: checkpoints of a guest whose first vCPU writes 8 pages.
import { truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { bounds } from '../../src/lib/bounds.js';
import { mebibyte } from '../../src/lib/disks.js';
import type { Test } from '../qemu/host.js';
import { Stream } from '../qemu/stream.js';
import { Tiny } from '../qemu/tiny.js';
import { temporaryDirectory } from '../support/directory.js';
import { countIoctls, type Ioctls } from './ioctls.js';

export interface Machine {
  readonly gibibytes: number;
  readonly cpus: number;
}

export interface SizePlan {
  /** The binary of peer.c. */
  readonly peer: string;
  readonly machines: readonly Machine[];
  readonly checkpoints: number;
}

export interface SizeReport extends Machine {
  readonly pausesUs: readonly number[];
  /** Of RAM, in the last checkpoint. */
  readonly pages: readonly number[];
  /** Of that checkpoint. */
  readonly ioctls: Ioctls;
}

const CAPACITY_PAGES = 1024;
const WRITTEN = [16, 17, 18, 19, 20, 21, 22, 23];
/** The first checkpoint reads the whole log, and idle vCPUs begin to rest in the next few. */
const WARM_UP = 20;

async function measure(t: Test, machine: Machine, { peer, checkpoints }: SizePlan): Promise<SizeReport> {
  const directory = temporaryDirectory(t);
  const memoryMiB = machine.gibibytes * 1024;
  const ramPath = join(directory, 'ram');
  writeFileSync(ramPath, '');
  truncateSync(ramPath, memoryMiB * mebibyte + bounds.ramTrailerBytes);
  const stream = await Stream.start(t, peer, CAPACITY_PAGES);
  const more = ['-smp', `${machine.cpus}`, '-netdev', `tap,id=n0,${stream.tap}`];
  const tiny = new Tiny(t, { accelerator: 'kvm', memoryMiB, ramPath, more, ownNetwork: true });
  tiny.writePages(WRITTEN);
  await tiny.qmp.execute('falcon-dirty-start');
  await stream.number(1);
  await tiny.qmp.execute('cont');

  const pausesUs: number[] = [];
  let pages: number[] = [];
  const take = async (): Promise<void> => {
    await tiny.rounds(16);
    const checkpoint = await stream.take();
    if (checkpoint.status !== 'taken') throw new Error(`checkpoint: ${checkpoint.status} ${tiny.stderr}`);
    pages = [...checkpoint.pages.keys()];
  };
  for (let i = 0; i < WARM_UP + checkpoints; i++) {
    await take();
    if (i >= WARM_UP) pausesUs.push(stream.get('pauseNs') / 1000);
  }
  const ioctls = await countIoctls(tiny.qmp, join(directory, 'trace'), take);
  return { ...machine, pausesUs, pages, ioctls };
}

const plan = JSON.parse(process.argv[2] ?? '') as SizePlan;
const reports: SizeReport[] = [];
for (const machine of plan.machines) {
  const teardowns: (() => void | Promise<void>)[] = [];
  try {
    reports.push(await measure({ teardown: (handler) => void teardowns.unshift(handler) }, machine, plan));
  } finally {
    for (const teardown of teardowns) await teardown();
  }
}
process.stdout.write(`${JSON.stringify(reports)}\n`);
