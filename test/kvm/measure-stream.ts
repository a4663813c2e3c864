// A passive backup that gets nothing but checkpoints of a busy Linux guest, and then takes its place.
import { closeSync, openSync, writeFileSync, writeSync } from 'node:fs';
import { join } from 'node:path';

import type { AuditResult } from '../../src/api/admin/audit.js';
import { mebibyte } from '../../src/lib/disks.js';
import { auditResult, startAudit } from '../qemu/audit.js';
import type { Test } from '../qemu/host.js';
import { pause, until } from '../qemu/lines.js';
import { copyPages, differingPages } from '../qemu/pages.js';
import { type Checkpoint, FOREVER_US, Stream } from '../qemu/stream.js';
import { PAGE_BYTES } from '../qemu/tiny.js';
import { temporaryDirectory } from '../support/directory.js';
import { countIoctls } from './ioctls.js';
import { allowing, type Interval, Observer, selectSource, STEP_MS } from './measure-clock.js';
import { hostMs } from './pair.js';
import { type PairQemu, ProbeGuest, RAM_BYTES } from './probe-guest.js';
import { step } from './progress.js';

const CAPACITY_PAGES = 16384;
const AUDITED_CHECKPOINTS = 20;
const AUDITED_RESTS = 3;
const PATIENCE_MS = 120_000;
/** Of the disks that churn.c writes. */
const BUSES = ['virtio-blk', 'virtio-scsi'] as const;

export interface StreamPlan {
  readonly accelerator: 'kvm' | 'tcg';
  readonly initrd: string;
  /** The binary of peer.c. */
  readonly peer: string;
  readonly checkpoints: number;
  /** The guest's clock source; null: the one that it has chosen. */
  readonly source: string | null;
  readonly qemu?: PairQemu;
  /** `measureRest` instead of `measureStream`. */
  readonly rests?: boolean;
}

export interface StreamReport {
  readonly audit: AuditResult;
  /** Pages of the backup that differ, although the primary has not written them since the last checkpoint. */
  readonly missed: readonly number[];
  /** How many pages the checkpoints had of the RAM and of each disk. */
  readonly applied: readonly number[];
  /** What the clock gained over all checkpoints, on the primary and then on the backup. */
  readonly gains: readonly Interval[];
  readonly backwards: number;
  /** The number of the primary's last frame before the last checkpoint, and of each guest's next. */
  readonly frames: { readonly last: number; readonly next: readonly number[] };
  readonly medians: { readonly pauseUs: number; readonly pages: number; readonly devicePages: number };
  readonly loadMs: number;
}

interface Replica {
  readonly guest: ProbeGuest;
  readonly stream: Stream;
  /** RAM and disks, with the number of each one's first page. */
  readonly files: readonly { readonly path: string; readonly bytes: number; readonly first: number }[];
}

async function startReplica(
  t: Test,
  { accelerator, initrd, peer }: StreamPlan,
  binary?: string,
): Promise<Replica> {
  const directory = temporaryDirectory(t);
  const disks = BUSES.map((bus, i) => ({
    name: `disk${i}`,
    path: join(directory, `disk${i}`),
    beside: '',
    bytes: mebibyte,
    bus,
    first: (RAM_BYTES + i * mebibyte) / PAGE_BYTES,
  }));
  for (const { path, bytes } of disks) writeFileSync(path, Buffer.alloc(bytes));
  const stream = await Stream.start(t, peer, CAPACITY_PAGES);
  const guest = new ProbeGuest(t, initrd, { accelerator, binary, disks, tap: stream.tap });
  return { guest, stream, files: [{ path: guest.ramPath, bytes: RAM_BYTES, first: 0 }, ...disks] };
}

class Mirror {
  readonly applied = [0, 0, 0];
  readonly samples: StreamReport['medians'][] = [];
  private readonly primary: Replica;
  private readonly backup: Replica;

  constructor(primary: Replica, backup: Replica) {
    this.primary = primary;
    this.backup = backup;
  }

  /** The backup loads a state when it joins, and stays paused. */
  async join(): Promise<void> {
    const { guest, stream } = this.primary;
    const { ramPath, qmp } = this.backup.guest;
    await guest.qmp.execute('stop');
    await guest.qmp.execute('falcon-dirty-start', { disks: ['disk0', 'disk1'] });
    await guest.qmp.execute('falcon-save-state', { path: guest.statePath });
    copyPages(guest.ramPath, ramPath, this.differing());
    await qmp.execute('falcon-load-state', { path: guest.statePath });
    // KVM writes the wall clock record during a load.
    copyPages(guest.ramPath, ramPath, this.differing());
    await stream.number(1);
    await guest.resume();
  }

  async checkpoint(waitUs: number, keepWritable: boolean = false): Promise<void> {
    const { stream } = this.primary;
    const { status, pages, devicePages } = await stream.take({ waitUs, keepWritable });
    if (status !== 'taken') throw new Error(`checkpoint: ${status}`);
    this.samples.push({ pauseUs: stream.get('pauseNs') / 1000, pages: pages.size, devicePages });
    this.apply(pages);
  }

  differing(): number[] {
    return this.primary.files.flatMap(({ path, bytes, first }, i) =>
      differingPages(path, this.backup.files[i]!.path, bytes).map((page) => first + page),
    );
  }

  median(name: keyof StreamReport['medians']): number {
    return this.samples.map((sample) => sample[name]).sort((a, b) => a - b)[this.samples.length >> 1]!;
  }

  private apply(pages: Checkpoint['pages']): void {
    for (const [i, { path, bytes, first }] of this.backup.files.entries()) {
      const file = openSync(path, 'r+');
      for (const [number, page] of pages) {
        const at = (number - first) * PAGE_BYTES;
        if (at < 0 || at >= bytes) continue;
        writeSync(file, page, 0, PAGE_BYTES, at);
        this.applied[i]!++;
      }
      closeSync(file);
    }
  }
}

/** Waits until memory and both disks have been checked and written some more. */
async function churns(guest: ProbeGuest): Promise<void> {
  const rounds = async (): Promise<number[]> => (await guest.ask('churn')).split(' ').map(Number);
  const before = await rounds();
  await until(
    'all workers advance',
    async () => (await rounds()).every((n, i) => n > before[i]! + 4),
    PATIENCE_MS,
  );
}

/** Takes `count` frames at a time until some are of churn.c, and returns their numbers. */
async function takeFrames({ peer }: Stream, count: number): Promise<number[]> {
  let frames: Buffer[] = [];
  const arrived = async (): Promise<boolean> => {
    frames = (await peer.take('egress', count)).filter((frame) => frame.readUInt16BE(12) === 0x88b5);
    return frames.length > 0;
  };
  await until('the guest sends', arrived, PATIENCE_MS);
  return frames.map((frame) => frame.readUInt32LE(14));
}

async function runEpochs({ guest, stream }: Replica, mirror: Mirror, count: number): Promise<void> {
  // Only an idle guest ends this wait.
  await step('idle checkpoint', () => mirror.checkpoint(FOREVER_US));
  await step('load', () => churns(guest));
  for (let epoch = 0; epoch < count; epoch++) {
    if (epoch % 10 === 5) await guest.collect();
    await stream.peer.take('egress', 4);
    await step(`checkpoint ${epoch}`, () => mirror.checkpoint(epoch % 2 === 0 ? 0 : 2000, epoch % 7 < 4));
  }
  await step('load', () => churns(guest));
  await until(
    'a frame waits for room',
    async () => (await stream.peer.state('egress')).producerWaiting,
    PATIENCE_MS,
  );
}

export async function measureStream(t: Test, plan: StreamPlan): Promise<StreamReport> {
  const primary = await startReplica(t, plan, plan.qemu?.primary);
  const backup = await startReplica(t, plan, plan.qemu?.backup);
  const { guest, stream } = primary;
  const mirror = new Mirror(primary, backup);
  const observer = new Observer();
  await step('boot', () => guest.boot());
  if (plan.source !== null) await selectSource(guest, plan.source);
  await step('join', () => mirror.join());
  const before = await observer.offset(guest);
  await startAudit(guest.qmp, Math.min(plan.checkpoints, AUDITED_CHECKPOINTS));
  await runEpochs(primary, mirror, plan.checkpoints);
  const audit = await auditResult(guest.qmp);
  const gains = [await observer.gain(guest, before)];

  // Throttled, the guest writes next to nothing after the last checkpoint.
  await guest.qmp.execute('falcon-throttle', { percent: 99 });
  const asked = hostMs();
  await step('last checkpoint', () => mirror.checkpoint(0));
  const answerMs = hostMs() - asked;
  const { produced, consumed, tail } = await stream.peer.state('egress');
  if (tail !== stream.get('egressTail')) throw new Error('egress_tail is not the tail of the full ring');
  const last = (await takeFrames(stream, produced - consumed)).at(-1)!;
  const next = await takeFrames(stream, 1);
  await guest.qmp.execute('stop');
  // Input must wait for the guest: its virtqueues, as loaded, no longer fit its RAM.
  const napped = backup.guest.ask('nap');
  await pause(STEP_MS);
  const since = new Set(await guest.collect());
  const missed = mirror.differing().filter((page) => !since.has(page));
  guest.kill();

  writeFileSync(guest.statePath, stream.devices);
  const loading = hostMs();
  await step('failover', () => backup.guest.qmp.execute('falcon-load-state', { path: guest.statePath }));
  const loadMs = hostMs() - loading;
  await backup.guest.resume(asked);
  await napped;
  gains.push(allowing(answerMs, await observer.gain(backup.guest, before)));
  next.push(...(await takeFrames(backup.stream, 1)));
  await step('load on the backup', () => churns(backup.guest));
  backup.guest.kill();

  const medians = {
    pauseUs: mirror.median('pauseUs'),
    pages: mirror.median('pages'),
    devicePages: mirror.median('devicePages'),
  };
  return {
    audit,
    missed,
    applied: mirror.applied,
    gains,
    backwards: observer.backwards,
    frames: { last, next },
    medians,
    loadMs,
  };
}

export interface RestReport {
  readonly audit: AuditResult;
  /** Checkpoints for which a vCPU was not asked. The last is one of them. */
  readonly rested: number;
  readonly missed: readonly number[];
  /** Of the backup's clock. */
  readonly gain: Interval;
  readonly backwards: number;
}

/** An audit reads every vCPU, so it ends before those that are left alone are counted. */
async function auditRests({ qmp }: ProbeGuest, mirror: Mirror): Promise<AuditResult> {
  await startAudit(qmp);
  const compared = async (): Promise<boolean> => {
    await mirror.checkpoint(0);
    return (await auditResult(qmp)).resting >= AUDITED_RESTS;
  };
  await until('vCPUs rest during the audit', compared, PATIENCE_MS);
  const result = await auditResult(qmp);
  await startAudit(qmp, 0);
  return result;
}

/** The guest is idle but for a question now and then, and fails over from a checkpoint in which a vCPU rested. */
export async function measureRest(t: Test, plan: StreamPlan): Promise<RestReport> {
  const [primary, backup] = [await startReplica(t, plan), await startReplica(t, plan)];
  const { guest, stream } = primary;
  const mirror = new Mirror(primary, backup);
  const observer = new Observer();
  await step('boot', () => guest.boot());
  if (plan.source !== null) await selectSource(guest, plan.source);
  await step('join', () => mirror.join());
  const audit = await step('audit', () => auditRests(guest, mirror));
  let before = await observer.offset(guest);
  let [rested, asked, answerMs] = [0, 0, 0];
  const log = join(temporaryDirectory(t), 'trace');
  for (let epoch = 1; rested < plan.checkpoints; epoch++) {
    if (epoch > 100 * plan.checkpoints) throw new Error(`vCPUs rested in ${rested} of ${epoch} checkpoints`);
    if (epoch % 20 === 0) before = await observer.offset(guest);
    const { vcpus } = await countIoctls(guest.qmp, log, async () => {
      asked = hostMs();
      await mirror.checkpoint(0);
      answerMs = hostMs() - asked;
    });
    if (Object.keys(vcpus).length < 2) rested++;
  }
  await guest.qmp.execute('stop');
  const since = new Set(await guest.collect());
  const missed = mirror.differing().filter((page) => !since.has(page));
  guest.kill();

  writeFileSync(guest.statePath, stream.devices);
  await step('failover', () => backup.guest.qmp.execute('falcon-load-state', { path: guest.statePath }));
  await backup.guest.resume(asked);
  await backup.guest.ask('nap');
  const gain = allowing(answerMs, await observer.gain(backup.guest, before));
  await step('load on the backup', () => churns(backup.guest));
  return { audit, rested, missed, gain, backwards: observer.backwards };
}
